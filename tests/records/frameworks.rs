//! Runs the recipes of `docs/frameworks.md`, and `docs/first-service.md`, with the real tools.

use std::fs;

use walpost_testkit::consumer::Received;
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::servers::{Authentication, Example, Kafka, Library, Postgres};

use crate::support::manual::{blocks, read, root};
use crate::support::rig::{LIMIT, WALPOST};
use crate::support::shell::{Shell, commands_and_output, section};

const PAGE: &str = "docs/frameworks.md";
const FIRST_SERVICE: &str = "docs/first-service.md";

const ORDERS: &str =
    "CREATE TABLE orders (id serial PRIMARY KEY, total int NOT NULL); INSERT INTO orders VALUES (0, 0), (1, 0)";

/// The shell commands of a recipe. They run in its directory, after the page's commands have written both SQL files.
#[derive(Default)]
struct Recipe<'a> {
    /// Puts the files where the tool finds them.
    install: &'a str,
    up: &'a str,
    down: Option<&'a str>,
    /// Compares the schema with the models, and adds 100 items to each order.
    write: &'a str,
    /// Takes the broker and the topic, and prints the ID, the type and the body of 200 events.
    consume: Option<&'a str>,
}

fn shell_of(example: &Example, shop: &Ordinary) -> Shell {
    let mut shell = Shell::new();
    shell.before(&format!(
        "walpost=$(command -v walpost); {}; cd '{}'; PATH=${{walpost%/*}}:.venv/bin:bin:'{}':$PATH
         export WALPOST_CONFIG={}/walpost.toml DATABASE_URL={} DJANGO_SETTINGS_MODULE=shop.settings
         export JDBC_URL='jdbc:postgresql://127.0.0.1:{}/shop?user=shop_owner&password={}'",
        example.export(),
        example.directory().display(),
        shop.postgres.programs().display(),
        shop.walpost.folder().display(),
        shop.url(Role::Owner),
        shop.postgres.endpoint().port(),
        Role::Owner.password()
    ));
    shell
}

fn assert_recipe_works(library: Library, recipe: &Recipe<'_>) {
    let Recipe { install, up, down, write, consume } = recipe;
    let example = Example::of_library(library).unwrap();
    example.build().unwrap();
    for mode in [Mode::Wal, Mode::Poll] {
        let mut shop = Ordinary::before_migration(&*WALPOST, mode).unwrap();
        shop.sql(Role::Owner, ORDERS).unwrap();
        let shell = shell_of(&example, &shop);
        shell.run(&format!("{}{install}\n{up}\nwalpost init", commands_and_output(&read(PAGE)).0));
        if let Some(down) = down {
            shell.run(&format!("walpost remove --yes\n{down}"));
            assert_eq!(shop.value("SELECT concat(to_regclass('outbox'), to_regnamespace('walpost'), 0)").unwrap(), "0");
            shell.run(&format!("{up}\nwalpost init"));
        }
        shop.start_instances().unwrap();
        shell.run(&format!("{write}\nwalpost wait; walpost check"));

        let records = shop.consumer(ROUTE).unwrap().read_to_end(LIMIT).unwrap().to_vec();
        let expected: Vec<String> = (1..=100).map(|total| format!(r#"{{"total": {total}}}"#)).collect();
        for key in ["0", "1"] {
            let of_key = records.iter().filter(|record| record.key_text() == key);
            assert_eq!(Vec::from_iter(of_key.map(Received::value_text)), expected, "{mode:?}");
        }
        if let Some(consume) = consume {
            let printed = shell.run(&format!("{consume} {} {}", shop.kafka.bootstrap(), shop.topic(ROUTE))).output;
            assert_consumed(&printed, &records);
        }
    }
}

#[track_caller]
fn assert_consumed(printed: &str, records: &[Received]) {
    let printed = printed.replace(": ", ":");
    for record in records {
        let line = format!("{} ItemAdded {}\n", record.id().unwrap(), record.value_text().replace(": ", ":"));
        assert!(printed.contains(&line), "{line} is not in:\n{printed}");
    }
}

#[test]
#[ignore = "slow: installs the tools"]
fn knex_and_kafkajs() {
    let knex = |command: &str| {
        format!(
            "npx knex migrate:{command} --client pg --connection $DATABASE_URL --migrations-directory dist/migrations"
        )
    };
    let recipe = Recipe {
        up: &knex("latest"),
        down: Some(&knex("rollback")),
        write: "node dist/knex-writer.js",
        consume: Some("node dist/consumer.js"),
        ..Recipe::default()
    };
    assert_recipe_works(Library::Node, &recipe);
}

#[test]
#[ignore = "slow: installs the tools"]
fn prisma_after_the_long_form_in_knex() {
    let recipe = Recipe {
        install: "walpost config sql --with-outbox --with-enqueue --grant-to walpost > outbox.up.sql",
        up: "npx knex migrate:latest --client pg --connection $DATABASE_URL --migrations-directory dist/migrations",
        write: "node dist/prisma-writer.js",
        ..Recipe::default()
    };
    assert_recipe_works(Library::Node, &recipe);
}

/// The writer starts with `synchronize: true`.
#[test]
#[ignore = "slow: installs the tools"]
fn typeorm() {
    let typeorm = |command: &str| format!("npx typeorm migration:{command} -d dist/typeorm/data-source.js");
    let recipe = Recipe {
        up: &typeorm("run"),
        down: Some(&typeorm("revert")),
        write: &format!("{}; node dist/typeorm/writer.js", typeorm("generate changes --check")),
        ..Recipe::default()
    };
    assert_recipe_works(Library::Node, &recipe);
}

/// Returns the commands that let a colleague's empty database replace the one that a relay has used.
fn start_afresh(load: &str) -> String {
    let page = read(PAGE);
    let set_up = blocks(section(&page, "Rails"), "shell")[0];
    format!(
        "walpost remove --yes
         psql $DATABASE_URL -c 'DROP SCHEMA walpost, public CASCADE; CREATE SCHEMA public'
         psql $DATABASE_URL -c 'DROP PUBLICATION IF EXISTS walpost'
         {load}
         psql $DATABASE_URL -c 'INSERT INTO orders VALUES (0, 0), (1, 0)'
         {set_up}"
    )
}

#[test]
#[ignore = "slow: installs the framework"]
fn active_record_with_schema_rb() {
    let page = read(PAGE);
    let set_up = blocks(section(&page, "Rails"), "shell")[0];
    let up = format!("ruby shop.rb migrate\n{set_up}\nruby shop.rb dump\n{}", start_afresh("ruby shop.rb load"));
    assert_recipe_works(Library::Rails, &Recipe { up: &up, write: "ruby shop.rb write", ..Recipe::default() });
}

#[test]
#[ignore = "slow: installs the framework"]
fn active_record_with_structure_sql() {
    let up = format!(
        "psql $DATABASE_URL -v ON_ERROR_STOP=1 -f outbox.up.sql; walpost init
         pg_dump --schema-only --no-privileges --no-owner -f structure.sql $DATABASE_URL\n{}",
        start_afresh("psql $DATABASE_URL -v ON_ERROR_STOP=1 -f structure.sql")
    );
    assert_recipe_works(Library::Rails, &Recipe { up: &up, write: "ruby shop.rb write", ..Recipe::default() });
}

#[test]
#[ignore = "slow: builds the tools"]
fn goose_pgx_and_kafka_go() {
    let page = read(PAGE);
    let (install, up) = blocks(section(&page, "goose and pgx"), "shell")[0].rsplit_once('\n').unwrap();
    let down = up.replace(" up", " down");
    let recipe = Recipe { install, up, down: Some(&down), write: "recipes write", consume: Some("recipes consume") };
    assert_recipe_works(Library::Goose, &recipe);
}

#[test]
#[ignore = "slow: installs the tools"]
fn alembic_sqlalchemy_and_kafka_python() {
    for driver in ["psycopg", "asyncpg"] {
        let recipe = Recipe {
            install: "mv outbox.*.sql migrations/versions",
            up: &format!("DRIVER={driver} alembic upgrade head"),
            down: Some(&format!("DRIVER={driver} alembic downgrade base")),
            write: &format!("DRIVER={driver} alembic check; python shop.py"),
            consume: Some("python consumer.py"),
        };
        assert_recipe_works(Library::SqlAlchemy, &recipe);
    }
}

#[test]
#[ignore = "slow: installs the framework"]
fn django() {
    let recipe = Recipe {
        install: "mv outbox.*.sql shop/migrations",
        up: "python -m django migrate --fake-initial",
        down: Some("python -m django migrate shop 0001"),
        write: "python -m django makemigrations --check; python -m django shell -c 'import shop.collide'",
        consume: None,
    };
    assert_recipe_works(Library::DjangoOrm, &recipe);
}

#[test]
#[ignore = "slow: starts Spring Boot four times"]
fn spring_and_flyway() {
    let start = "java -XX:TieredStopAtLevel=1 -cp 'target/classes:target/dependency/*' example.Writer";
    let recipe = Recipe {
        install: "rm -rf target/classes/db; install -D outbox.up.sql target/classes/db/migration/V2__outbox.sql",
        up: &format!("{start} 0"),
        write: &format!("{start} 200"),
        ..Recipe::default()
    };
    assert_recipe_works(Library::SpringJpa, &recipe);
}

/// Starts a server that requires passwords, and a shell with the variables and files of the first service.
fn first_service_shell(wal_level: &str, page: &str, example: &Example) -> (Postgres, Shell) {
    let scram = Authentication::Scram { password: "admin".to_owned() };
    let postgres = Postgres::builder().default_settings().setting("wal_level", wal_level).authentication(scram);
    let postgres = postgres.start().unwrap();
    let create =
        "CREATE ROLE app LOGIN PASSWORD 'app'; CREATE DATABASE shop OWNER app; CREATE DATABASE shop_test OWNER app";
    postgres.psql("postgres", create).unwrap();
    let url = |role, password, database| postgres.endpoint().url_for(role, Some(password), database);
    let mut shell = Shell::new();
    shell.add_kafka_scripts();
    shell.before(&format!(
        "PATH='{}':'{}/.venv/bin':$PATH; pip() {{ true; }}
         export ADMIN_URL={} DATABASE_URL={} TEST_DATABASE_URL={} WALPOST_HTTP__LISTEN=off",
        postgres.programs().display(),
        example.directory().display(),
        url("postgres", "admin", "shop"),
        url("app", "app", "shop"),
        url("app", "app", "shop_test")
    ));
    let names = ["tables.sql", "retention.toml", "test.toml", "orders.py", "shipping.py", "test_orders.py"];
    for (name, text) in names.into_iter().zip(["sql", "toml", "python"].into_iter().flat_map(|kind| blocks(page, kind)))
    {
        fs::write(shell.directory().join(name), text).unwrap();
    }
    (postgres, shell)
}

#[test]
#[ignore = "slow: starts a broker, and installs the libraries"]
fn the_first_service_goes_from_its_migration_to_its_test() {
    let example = Example::of_library(Library::FirstService).unwrap();
    example.build().unwrap();
    for wal_level in ["logical", "replica"] {
        let broker = Kafka::start().unwrap();
        let page = read(FIRST_SERVICE).replace("localhost:9092", broker.bootstrap());
        let (postgres, mut shell) = first_service_shell(wal_level, &page, &example);
        shell.before("psql $DATABASE_URL -f tables.sql; psql $TEST_DATABASE_URL -f tables.sql");
        let page = page
            .replace("localhost:5432", &format!("127.0.0.1:{}", postgres.endpoint().port()))
            // The consumer runs until it is stopped.
            .replace(
                "$ python shipping.py",
                "$ (python shipping.py & echo $! > pid; wait) | (head -n 1; kill $(cat pid))",
            );
        shell.follow(&page);
    }
}

#[test]
fn the_pages_show_the_tested_code() {
    let without_spaces = |text: &str| String::from_iter(text.split_whitespace());
    let print_all = format!("find '{}/tests/fixtures/frameworks' -type f -exec cat {{}} +", root().display());
    let tested = without_spaces(&Shell::new().run(&print_all).output);
    let pages = read(PAGE) + &read(FIRST_SERVICE);
    let shown = ["python", "java", "typescript", "go", "ruby"].map(|language| blocks(&pages, language)).concat();
    assert_eq!(shown.len(), 23);
    for block in shown {
        assert!(tested.contains(&without_spaces(block)), "{block}");
    }
}
