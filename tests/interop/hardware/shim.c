/* A PKCS#11 module around SoftHSM that imposes the documented rules of real devices.
 * SHIM_RULES names the rules. Each login appends a line to the file SHIM_LOGINS. */
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

typedef unsigned long ulong;
typedef unsigned char byte;
typedef ulong (*function)();

struct functions { byte version[2]; function at[68]; };
struct mechanism { ulong type; void *parameter; ulong length; };
struct gcm { byte *iv; ulong iv_length, iv_bits; byte *aad; ulong aad_length, tag_bits; };
struct token_info { char texts[96]; ulong flags; };

/* Positions in the function list. */
enum { SLOT_LIST = 4, TOKEN_INFO = 6, MECHANISM_LIST = 7, OPEN_SESSION = 12, LOGIN = 18, ENCRYPT_INIT = 29, ENCRYPT = 30 };
enum { FAILED = 0x6, DEVICE_ERROR = 0x30, BAD_MECHANISM = 0x70, BAD_PARAMETER = 0x71, WRITE_PROTECTED = 0xe2, LOGGED_IN = 0x100 };
enum { AES_CBC = 0x1082, AES_GCM = 0x1087, READ_WRITE = 0x2, PIN_PAD = 0x100, BROKEN_SLOT = 0x7fffffff };

static struct functions *real, shim;
static byte appended[16];

static int has(const char *rule) { return strstr(getenv("SHIM_RULES"), rule) != NULL; }

static int lacks(ulong type) { return (type == AES_GCM && has("no-gcm")) || (type == AES_CBC && has("no-cbc")); }

static ulong slot_list(byte present, ulong *slots, ulong *count) {
    ulong result = real->at[SLOT_LIST](present, slots, count);
    if (result == 0 && has("broken-card")) {
        if (slots) slots[*count] = BROKEN_SLOT;
        ++*count;
    }
    return result;
}

static ulong token_info(ulong slot, struct token_info *info) {
    if (slot == BROKEN_SLOT) return DEVICE_ERROR;
    ulong result = real->at[TOKEN_INFO](slot, info);
    if (has("pin-pad")) info->flags |= PIN_PAD;
    return result;
}

static ulong mechanism_list(ulong slot, ulong *types, ulong *count) {
    ulong result = real->at[MECHANISM_LIST](slot, types, count), kept = 0;
    if (result != 0 || !types) return result;
    for (ulong i = 0; i < *count; i++)
        if (!lacks(types[i])) types[kept++] = types[i];
    *count = kept;
    return 0;
}

static ulong open_session(ulong slot, ulong flags, void *application, void *notify, ulong *session) {
    if (has("no-read-only") && !(flags & READ_WRITE)) return FAILED;
    if (has("write-protected") && (flags & READ_WRITE)) return WRITE_PROTECTED;
    return real->at[OPEN_SESSION](slot, flags, application, notify, session);
}

static ulong login(ulong session, ulong user, const char *pin, ulong length) {
    FILE *logins = fopen(getenv("SHIM_LOGINS"), "a");
    fputs("login\n", logins);
    fclose(logins);
    if (has("pin-pad") && !pin) length = strlen(pin = PIN);
    ulong result = real->at[LOGIN](session, user, pin, length);
    return result == 0 && has("logged-in") ? LOGGED_IN : result;
}

static ulong encrypt_init(ulong session, struct mechanism *mechanism, ulong key) {
    static const byte zeros[12];
    if (lacks(mechanism->type)) return BAD_MECHANISM;
    if (mechanism->type != AES_GCM) return real->at[ENCRYPT_INIT](session, mechanism, key);
    struct gcm gcm = *(struct gcm *)mechanism->parameter;
    if (has("zeroed-iv")) {
        if (gcm.iv_length != sizeof zeros || memcmp(gcm.iv, zeros, sizeof zeros)) return BAD_PARAMETER;
        if (!has("keeps-zeros") && getrandom(gcm.iv, sizeof zeros, 0) < 0) return FAILED;
    }
    if (has("appended-iv")) {
        if (gcm.iv_length != 0) return BAD_PARAMETER;
        if (getrandom(appended, sizeof appended, 0) < 0) return FAILED;
        gcm.iv = appended, gcm.iv_length = sizeof appended, gcm.iv_bits = 8 * sizeof appended;
    }
    return real->at[ENCRYPT_INIT](session, &(struct mechanism){AES_GCM, &gcm, sizeof gcm}, key);
}

static ulong encrypt(ulong session, byte *data, ulong length, byte *out, ulong *out_length) {
    ulong result = real->at[ENCRYPT](session, data, length, out, out_length);
    if (result == 0 && has("appended-iv")) {
        if (out) memcpy(out + *out_length, appended, sizeof appended);
        *out_length += sizeof appended;
    }
    return result;
}

ulong C_GetFunctionList(struct functions **list) {
    ((function)dlsym(dlopen(MODULE, RTLD_NOW), "C_GetFunctionList"))(&real);
    shim = *real;
    shim.at[SLOT_LIST] = (function)slot_list;
    shim.at[TOKEN_INFO] = (function)token_info;
    shim.at[MECHANISM_LIST] = (function)mechanism_list;
    shim.at[OPEN_SESSION] = (function)open_session;
    shim.at[LOGIN] = (function)login;
    shim.at[ENCRYPT_INIT] = (function)encrypt_init;
    shim.at[ENCRYPT] = (function)encrypt;
    *list = &shim;
    return 0;
}
