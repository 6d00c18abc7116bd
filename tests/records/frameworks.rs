//! Runs the recipes of `docs/frameworks.md` with the real frameworks.

use walpost_testkit::consumer::Received;
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::servers::{Example, Library};

use crate::support::manual::{blocks, read, root};
use crate::support::rig::{LIMIT, WALPOST};
use crate::support::shell::{Shell, commands_and_output};

const PAGE: &str = "docs/frameworks.md";

/// Leaves a database without walpost, with two orders.
const START: &str = "
    DROP TABLE outbox; DROP SCHEMA walpost CASCADE; DROP PUBLICATION IF EXISTS walpost;
    CREATE TABLE orders (id serial PRIMARY KEY, total int NOT NULL); INSERT INTO orders VALUES (0, 0), (1, 0)";

/// Runs two scripts in both modes. The second compares the schema with the models, and adds 100 items to each order.
fn assert_recipe_works(library: Library, migrate: &str, validate_and_write: &str) {
    let example = Example::of_library(library).unwrap();
    example.build().unwrap();
    for mode in [Mode::Wal, Mode::Poll] {
        let mut shop = Ordinary::prepare(&*WALPOST, mode).unwrap();
        shop.call(&["remove", "--yes"]).unwrap().assert_success();
        shop.sql(Role::Owner, START).unwrap();
        let mut shell = Shell::new();
        shell.before(&format!(
            "cd '{}'; PATH=.venv/bin:$PATH
             export WALPOST_CONFIG={}/walpost.toml DATABASE_URL={} DJANGO_SETTINGS_MODULE=shop.settings
             export JDBC_URL='jdbc:postgresql://127.0.0.1:{}/shop?user=shop_owner&password={}'",
            example.directory().display(),
            shop.walpost.folder().display(),
            shop.url(Role::Owner),
            shop.postgres.endpoint().port(),
            Role::Owner.password()
        ));
        shell.run(&format!("{}{migrate}; walpost init", commands_and_output(&read(PAGE)).0));
        shop.start_instances().unwrap();
        shell.run(&format!("{validate_and_write}; walpost wait; walpost check"));

        let mut consumer = shop.consumer(ROUTE).unwrap();
        let records = consumer.read_to_end(LIMIT).unwrap();
        let expected: Vec<String> = (1..=100).map(|total| format!(r#"{{"total": {total}}}"#)).collect();
        for key in ["0", "1"] {
            let of_key = records.iter().filter(|record| record.key_text() == key);
            assert_eq!(Vec::from_iter(of_key.map(Received::value_text)), expected, "{mode:?}");
        }
    }
}

#[test]
#[ignore = "slow: installs the framework"]
fn sqlalchemy() {
    let migrate = "mv walpost.sql migrations/versions; alembic upgrade head";
    assert_recipe_works(Library::SqlAlchemy, migrate, "alembic check; python shop.py");
}

#[test]
#[ignore = "slow: installs the framework"]
fn django() {
    let migrate = "mv walpost.sql shop/migrations; python -m django migrate --fake-initial";
    let write = "python -m django makemigrations --check; python -m django shell -c 'import shop.collide'";
    assert_recipe_works(Library::DjangoOrm, migrate, write);
}

#[test]
#[ignore = "slow: starts Spring Boot four times"]
fn spring() {
    let start = "java -XX:TieredStopAtLevel=1 -cp 'target/classes:target/dependency/*' example.Writer";
    let migrate = format!("install -D walpost.sql target/classes/db/migration/V2__walpost.sql; {start} 0");
    assert_recipe_works(Library::SpringJpa, &migrate, &format!("{start} 200"));
}

#[test]
fn the_page_shows_the_tested_code() {
    let without_spaces = |text: &str| String::from_iter(text.split_whitespace());
    let print_all = format!("find '{}/tests/fixtures/frameworks' -type f -exec cat {{}} +", root().display());
    let tested = without_spaces(&Shell::new().run(&print_all).output);
    let page = read(PAGE);
    let shown = [blocks(&page, "python"), blocks(&page, "java")].concat();
    assert_eq!(shown.len(), 7);
    for block in shown {
        assert!(tested.contains(&without_spaces(block)), "{block}");
    }
}
