//! Which clauses of each standard the checks bear on. Titles are paraphrases.

use super::checks::Check::*;

use super::checks::Check;

/// A clause, what it asks for, and how that is checked.
pub(super) type Control = (&'static str, &'static str, Check);

#[derive(Debug, Clone, Copy, serde::Serialize)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "kebab-case")]
pub enum Standard {
    /// PCI DSS 4.0
    PciDss,
    /// FIPS 140-3, with related controls of NIST SP 800-53
    #[cfg_attr(feature = "clap", value(name = "fips-140"))]
    #[serde(rename = "fips-140")]
    Fips140,
    /// The EU's General Data Protection Regulation
    Gdpr,
    /// The HIPAA Security Rule, 45 CFR 164
    Hipaa,
}

impl Standard {
    pub const ALL: [Self; 4] = [Self::PciDss, Self::Fips140, Self::Gdpr, Self::Hipaa];

    /// As the command line has it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::PciDss => "pci-dss",
            Self::Fips140 => "fips-140",
            Self::Gdpr => "gdpr",
            Self::Hipaa => "hipaa",
        }
    }

    pub const fn title(self) -> &'static str {
        match self {
            Self::PciDss => "PCI DSS 4.0",
            Self::Fips140 => "FIPS 140-3 and NIST SP 800-53",
            Self::Gdpr => "GDPR",
            Self::Hipaa => "HIPAA Security Rule",
        }
    }

    pub(super) const fn controls(self) -> &'static [Control] {
        match self {
            Self::PciDss => PCI_DSS,
            Self::Fips140 => FIPS_140,
            Self::Gdpr => GDPR,
            Self::Hipaa => HIPAA,
        }
    }
}

const OPERATORS: Check =
    Procedure("Show that no person administers a threshold of the nodes, and that approvers are different people.");
const DRILL: Check = Procedure("Show the record of a recent restore drill.");

const PCI_DSS: &[Control] = &[
    ("3.6.1", "Key-encrypting keys are stored apart", Sealing),
    ("3.6.1.2", "Keys are stored as shares", SplitKnowledge),
    ("3.6.1.3", "Few people can reach key components", OPERATORS),
    ("3.7.4", "Keys are changed when their cryptoperiod ends", Cryptoperiod),
    ("3.7.5", "Keys are retired or destroyed", Erasure),
    ("3.7.6", "Key operations are under dual control", DualControl),
    ("3.7.8", "Custodians acknowledge their duties", Procedure("Show each custodian's formal acknowledgement.")),
    ("10.3.2", "Logs cannot be altered", AuditIntegrity),
    (
        "10.3.4",
        "A change to logs raises an alert",
        Procedure("Show that `symbolon audit verify --cluster` runs regularly, and alerts."),
    ),
    ("10.5.1", "Logs are kept for twelve months", AuditRetention),
    (
        "12.3.3",
        "Cryptography is reviewed every year",
        Procedure("Show this year's review of `symbolon report algorithms`."),
    ),
];

const FIPS_140: &[Control] = &[
    ("FIPS 140-3 item 9", "The module is validated by the CMVP", Validation),
    (
        "FIPS 140-3 item 10",
        "Only approved functions are used",
        Procedure(
            "Have `symbolon report algorithms` assessed. Symbolon has no approved mode, and computes every algorithm by threshold protocols.",
        ),
    ),
    ("SP 800-53 SC-12", "Keys are managed: cryptoperiods", Cryptoperiod),
    ("SP 800-53 SC-12", "Keys are managed: split knowledge", SplitKnowledge),
    ("SP 800-53 SC-12", "Keys are managed: destruction", Erasure),
    ("SP 800-53 SC-12(1)", "Information outlives the loss of keys", Escrow),
    ("SP 800-53 SC-28(3)", "Keys have protected storage", Sealing),
    ("SP 800-53 AC-3(2)", "Privileged actions take two people", DualControl),
    ("SP 800-53 AU-9", "Audit records are protected", AuditIntegrity),
    ("SP 800-53 AU-11", "Audit records are kept", AuditRetention),
];

const GDPR: &[Control] = &[
    (
        "Art. 5(1)(e)",
        "Data is kept no longer than needed",
        Procedure("Show that audit records name no person, or that `audit.retention_days` fits their purpose."),
    ),
    ("Art. 5(2)", "Compliance can be demonstrated", AuditIntegrity),
    ("Art. 17(1)", "Erasure: destroyed keys are gone", Erasure),
    (
        "Art. 17(1)",
        "Erasure: of one person's data",
        Procedure("Show how one person's data is erased. Destroying a key erases all data under it."),
    ),
    ("Art. 32(1)(a)", "Encryption: keys are changed", Cryptoperiod),
    ("Art. 32(1)(b)", "Confidentiality: keys are split", SplitKnowledge),
    ("Art. 32(1)(b)", "Confidentiality: shares are sealed", Sealing),
    ("Art. 32(1)(b)", "Resilience", Resilience),
    ("Art. 32(1)(c)", "Access can be restored", Escrow),
    ("Art. 32(1)(d)", "Measures are tested", DRILL),
    ("Art. 32(4)", "Staff act only on instructions", DualControl),
];

const HIPAA: &[Control] = &[
    ("164.308(a)(7)(ii)(A)", "Backups can be retrieved", Escrow),
    ("164.308(a)(7)(ii)(B)", "Lost data can be restored", DRILL),
    ("164.310(d)(2)(i)", "Disposal", Erasure),
    ("164.312(a)(1)", "Access control: dual control", DualControl),
    ("164.312(a)(1)", "Access control: keys are split", SplitKnowledge),
    ("164.312(a)(2)(iv)", "Encryption: keys are changed", Cryptoperiod),
    ("164.312(a)(2)(iv)", "Encryption: shares are sealed", Sealing),
    ("164.312(b)", "Activity is recorded", AuditIntegrity),
    ("164.312(b)", "Records are there to examine", AuditRetention),
    ("164.312(d)", "People are authenticated", Procedure("Show who holds each client identity and agent token.")),
    (
        "164.316(b)(2)(i)",
        "Documentation is kept for six years",
        Procedure("Show where policies and these reports are kept."),
    ),
];
