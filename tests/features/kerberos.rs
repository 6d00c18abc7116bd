//! SASL/GSSAPI against a real broker and KDC.

use walpost_testkit::checker::Repeats;
use walpost_testkit::servers::{Kafka, Kdc, shared_postgres};

use crate::support::credentials::connect_securely;
use crate::support::rig::{LIMIT, Rig};

#[test]
fn events_arrive_exactly_once_by_kerberos() {
    let kdc = Kdc::start(&["walpost", "kafka/127.0.0.1"]).unwrap();
    let [configuration, keytab] = [kdc.configuration(), kdc.keytab()].map(|path| path.display().to_string());
    let module = format!(
        "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true keyTab=\"{keytab}\" \
         principal=\"kafka/127.0.0.1@{}\";",
        Kdc::REALM
    );
    let kafka = Kafka::builder()
        .scram("unused", "unused")
        .jvm(vec!["-XX:TieredStopAtLevel=1", format!("-Djava.security.krb5.conf={configuration}").leak()].leak())
        .property("sasl.enabled.mechanisms", "GSSAPI")
        .property("sasl.kerberos.service.name", "kafka")
        .property("listener.name.sasl.gssapi.sasl.jaas.config", &module)
        .start()
        .unwrap();
    let mut rig = Rig::with_tables_on(shared_postgres(), kafka.endpoint(), "kerberos", &["public.outbox"]);
    let cache = format!("FILE:{}", rig.walpost.folder().join("tickets").display());
    rig.walpost.set_variable("KRB5_CONFIG", &configuration);
    rig.walpost.set_variable("KRB5CCNAME", &cache);
    let login =
        [("sasl.mechanism", "GSSAPI"), ("sasl.kerberos.principal", "walpost"), ("sasl.kerberos.keytab", &keytab)];
    connect_securely(&mut rig, &kafka, &login);
    rig.keep_all_in_kafka();
    rig.init();
    let relay = rig.start_streaming();
    rig.insert("key", 0, 100);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}
