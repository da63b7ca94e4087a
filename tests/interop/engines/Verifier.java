import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyPairGenerator;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;

/** Reads a directory with the files `root` and `chain` from each line, and answers with OK or the refusal. */
public class Verifier {
    public static void main(String[] arguments) throws Exception {
        var key = KeyPairGenerator.getInstance("EC").generateKeyPair().getPrivate();
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String directory; (directory = input.readLine()) != null; ) {
            try {
                var chain = read(Path.of(directory, "chain"));
                // A server puts its chain into a key store, and a client asks its trust manager.
                emptyStore().setKeyEntry("server", key, "password".toCharArray(), chain);
                var roots = emptyStore();
                roots.setCertificateEntry("root", read(Path.of(directory, "root"))[0]);
                var factory = TrustManagerFactory.getInstance("PKIX");
                factory.init(roots);
                ((X509TrustManager) factory.getTrustManagers()[0]).checkServerTrusted(chain, "UNKNOWN");
                System.out.println("OK");
            } catch (GeneralSecurityException refusal) {
                System.out.println(refusal.toString().replace('\n', ' '));
            }
        }
    }

    static KeyStore emptyStore() throws Exception {
        var store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        return store;
    }

    static X509Certificate[] read(Path file) throws Exception {
        try (var stream = Files.newInputStream(file)) {
            return CertificateFactory.getInstance("X.509").generateCertificates(stream).toArray(new X509Certificate[0]);
        }
    }
}
