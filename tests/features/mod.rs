//! The Kafka logins that are cargo features. `cargo xtask features` runs these tests.

mod broker;
mod google;
#[cfg(feature = "kerberos")]
mod kerberos;
#[cfg(feature = "msk-iam")]
mod msk;

use walpost_testkit::relay::toml_string;

use crate::support::rig::Rig;

#[test]
fn config_check_accepts_only_the_mechanisms_of_this_build() {
    let mut rig = Rig::with_tables("sasl_mechanism", &["public.outbox"]);
    rig.configure(|config| {
        config.set("sink.kafka", "security.protocol", r#""sasl_ssl""#).set(
            "sink.kafka",
            "sasl.aws.region",
            r#""eu-west-1""#,
        )
    });
    for (mechanism, is_accepted, remedy) in [
        ("GSSAPI", cfg!(feature = "kerberos"), "--features kerberos"),
        ("AWS_MSK_IAM", cfg!(feature = "msk-iam"), "--features msk-iam"),
        ("OAUTHBEARER", false, "sasl.oauthbearer.token.endpoint.url"),
        ("SCRAM-SHA-512", true, ""),
    ] {
        rig.configure(|config| config.set("sink.kafka", "sasl.mechanism", &toml_string(mechanism)));
        match is_accepted {
            true => rig.call(&["config", "check"]).assert_success(),
            false => rig.call(&["config", "check"]).assert_said(3, &["sasl.mechanism", mechanism, remedy]),
        }
    }
}
