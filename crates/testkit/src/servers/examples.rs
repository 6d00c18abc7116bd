//! Installs, lints and builds the examples in other languages, and the programs that use outbox libraries.
//!
//! All work happens in a copy under [`services_folder`], because the release packages include the `examples` directory.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::install::install_dependencies;
use super::jars::CHECKSTYLE;
use super::process::run;
use super::scratch::{create_dir, write_file};
use super::toolchains::{Toolchain, search_path};
use super::{Error, Need, Result, Tool, dependent, services_folder};

/// The language of an example.
#[derive(Clone, Copy, Debug)]
pub enum Language {
    /// `examples/java`
    Java,
    /// `examples/python`
    Python,
    /// `examples/go`
    Go,
    /// `examples/typescript`
    TypeScript,
}

/// An outbox library with a program in `tests/fixtures/libraries`, or an ORM with one in `tests/fixtures/frameworks`.
#[derive(Clone, Copy, Debug)]
pub enum Library {
    /// watermill-sql, with the Kafka subscriber.
    Watermill,
    /// django-outbox-pattern.
    Django,
    /// pg-transactional-outbox, which has no consumer for a broker.
    PgOutbox,
    /// Spring Modulith, without a consumer.
    Modulith,
    /// `SQLAlchemy` with Alembic, and kafka-python.
    SqlAlchemy,
    /// Django without an outbox library.
    DjangoOrm,
    /// Spring with JPA and Flyway.
    SpringJpa,
    /// Knex, Prisma, `TypeORM` and `KafkaJS`.
    Node,
    /// goose, pgx and kafka-go.
    Goose,
    /// Active Record, without the rest of Rails.
    Rails,
    /// The service of `docs/first-service.md`.
    FirstService,
}

/// One of the programs of an example.
#[derive(Clone, Copy, Debug)]
pub enum Program {
    /// Writes one order and its event.
    Writer,
    /// Reserves stock until it fails or is killed.
    Consumer,
    /// Tests the writer's events.
    Tests,
}

/// The files and commands of one example. `install`, `lint` and `build` are shell commands.
#[derive(Debug)]
struct Recipe {
    /// Relative to the workspace.
    directory: &'static str,
    /// The files that pin the dependencies.
    manifests: &'static [&'static str],
    sources: &'static [&'static str],
    install: &'static [&'static str],
    lint: &'static [&'static str],
    build: &'static [&'static str],
    writer: &'static [&'static str],
    consumer: &'static [&'static str],
    tests: &'static [&'static str],
}

const JAVA: Recipe = Recipe {
    directory: "examples/java",
    manifests: &["pom.xml"],
    sources: &["src"],
    install: &["rm -rf target", "mvn --batch-mode --quiet dependency:copy-dependencies"],
    lint: &[
        "javac -J-XX:TieredStopAtLevel=1 -Xlint:all -Werror -cp 'target/dependency/*' -d target/lint \
         src/main/java/example/*.java",
        "java -XX:TieredStopAtLevel=1 -Dorg.checkstyle.google.severity=error -cp \"$CHECKSTYLE\" \
         com.puppycrawl.tools.checkstyle.Main -c /google_checks.xml src",
    ],
    build: &["mvn --batch-mode --quiet compile"],
    writer: &["java", "-cp", "target/classes:target/dependency/*", "example.Writer"],
    consumer: &[
        "java",
        "--enable-native-access=ALL-UNNAMED",
        "-cp",
        "target/classes:target/dependency/*",
        "example.Consumer",
    ],
    tests: &[],
};

const PYTHON: Recipe = Recipe {
    directory: "examples/python",
    manifests: &["pyproject.toml", "requirements.txt", "requirements-dev.txt"],
    sources: &["writer.py", "consumer.py", "test_writer.py"],
    install: &["python3 -m venv --clear .venv", ".venv/bin/pip install --quiet --no-compile -r requirements-dev.txt"],
    lint: &["\"$RUFF\" check *.py", "\"$RUFF\" format --diff *.py", ".venv/bin/mypy *.py"],
    build: &[],
    writer: &[".venv/bin/python", "writer.py"],
    consumer: &[".venv/bin/python", "consumer.py"],
    tests: &[".venv/bin/pytest"],
};

const GO: Recipe = Recipe {
    directory: "examples/go",
    manifests: &["go.mod", "go.sum"],
    sources: &["writer", "consumer"],
    install: &["go mod download"],
    // `go vet` compiles every dependency. That is faster without optimization and debug information.
    lint: &["gofmt -d .", "CGO_ENABLED=0 go vet -gcflags='all=-N -l -dwarf=false' ./..."],
    build: &["CGO_ENABLED=0 go build -gcflags='all=-N -l -dwarf=false' -buildvcs=false -o bin/ ./..."],
    writer: &["bin/writer"],
    consumer: &["bin/consumer"],
    tests: &[],
};

const TYPESCRIPT: Recipe = Recipe {
    directory: "examples/typescript",
    manifests: &["package.json", "package-lock.json"],
    sources: &["tsconfig.json", "eslint.config.js", "src"],
    install: &["npm ci --ignore-scripts --no-audit"],
    lint: &["npm run check", "npm run lint"],
    build: &[],
    writer: &["node", "src/writer.ts"],
    consumer: &["node", "src/consumer.ts"],
    tests: &["npm", "test"],
};

/// Only its build downloads anything, so that its lint is quick.
const WATERMILL: Recipe = Recipe {
    directory: "tests/fixtures/libraries/watermill",
    sources: &["main.go"],
    install: &[],
    lint: &["gofmt -d ."],
    build: &[GO.lint[1], GO.build[0]],
    writer: &["bin/watermill", "write"],
    consumer: &["bin/watermill", "consume"],
    ..GO
};

/// Like [`WATERMILL`].
const MODULITH: Recipe = Recipe {
    directory: "tests/fixtures/libraries/modulith",
    // Otherwise the jars of earlier versions would stay on the class path.
    install: &[JAVA.install[0]],
    lint: &[JAVA.lint[1]],
    build: &["mvn --batch-mode --quiet compile dependency:copy-dependencies"],
    consumer: &[],
    ..JAVA
};

const DJANGO: Recipe = Recipe {
    directory: "tests/fixtures/libraries/django",
    manifests: &["requirements.txt"],
    sources: &["shop.py"],
    install: &[PYTHON.install[0], ".venv/bin/pip install --quiet --no-compile -r requirements.txt"],
    lint: &[],
    writer: &[".venv/bin/python", "shop.py", "write"],
    consumer: &[".venv/bin/python", "shop.py", "consume"],
    ..PYTHON
};

/// Like [`WATERMILL`].
const SQLALCHEMY: Recipe = Recipe {
    directory: "tests/fixtures/frameworks/sqlalchemy",
    manifests: &["pyproject.toml", "requirements.txt"],
    sources: &["shop.py", "consumer.py", "migrations"],
    // The environment may be that of an older Python.
    install: &["rm -rf .venv"],
    lint: &["\"$RUFF\" check --no-respect-gitignore ."],
    build: &["python3 -m venv .venv", DJANGO.install[1]],
    ..DJANGO
};

const DJANGO_ORM: Recipe =
    Recipe { directory: "tests/fixtures/frameworks/django-orm", sources: &["shop"], ..SQLALCHEMY };

const SPRING_JPA: Recipe = Recipe { directory: "tests/fixtures/frameworks/spring-jpa", ..MODULITH };

const FIRST_SERVICE: Recipe = Recipe {
    directory: "tests/fixtures/frameworks/first-service",
    sources: &["orders.py", "shipping.py", "test_orders.py"],
    ..SQLALCHEMY
};

/// It needs a build, because Node.js cannot run `TypeORM`'s decorators.
const NODE: Recipe = Recipe {
    directory: "tests/fixtures/frameworks/node",
    sources: &["tsconfig.json", "eslint.config.js", "schema.prisma", "src"],
    lint: &["npm run build -- --noEmit", "npm run lint"],
    build: &["npm run build"],
    ..TYPESCRIPT
};

/// Debian's packages have the gems.
const RAILS: Recipe = Recipe {
    directory: "tests/fixtures/frameworks/rails",
    manifests: &[".rubocop.yml"],
    sources: &["shop.rb", "migrate"],
    install: &[],
    lint: &["rubocop --cache false"],
    build: &[],
    writer: &["ruby", "shop.rb", "write"],
    consumer: &[],
    tests: &[],
};

/// The tags leave out goose's drivers for other databases.
const GOOSE: Recipe = Recipe {
    directory: "tests/fixtures/frameworks/goose",
    build: &[
        GO.lint[1],
        GO.build[0],
        "CGO_ENABLED=0 GOBIN=$PWD/bin go install -gcflags='all=-N -l -dwarf=false' \
         -tags no_clickhouse,no_libsql,no_mssql,no_mysql,no_sqlite3,no_vertica,no_ydb,no_azuresql \
         github.com/pressly/goose/v3/cmd/goose@v3.30.2",
    ],
    ..WATERMILL
};

const PG_OUTBOX: Recipe = Recipe {
    directory: "tests/fixtures/libraries/pg-outbox",
    sources: &["writer.js"],
    lint: &[],
    writer: &["node", "writer.js"],
    consumer: &[],
    ..TYPESCRIPT
};

impl Language {
    /// Returns whether its toolchain is installed, or can be.
    #[must_use]
    pub fn is_available(self) -> bool {
        self.toolchains().iter().all(Toolchain::is_available)
    }

    fn toolchains(self) -> &'static [Toolchain] {
        match self {
            Self::Java => &[Toolchain::JAVA, Toolchain::MAVEN],
            Self::Python => &[Toolchain::PYTHON],
            Self::Go => &[Toolchain::GO],
            Self::TypeScript => &[Toolchain::NODE],
        }
    }

    fn recipe(self) -> &'static Recipe {
        match self {
            Self::Java => &JAVA,
            Self::Python => &PYTHON,
            Self::Go => &GO,
            Self::TypeScript => &TYPESCRIPT,
        }
    }

    /// Installs any missing tools, and returns the environment variables through which the recipe finds them.
    fn install_tools(self) -> Result<Variables> {
        let mut variables = Variables::new();
        match self {
            Self::Java => {
                install_dependencies(&[Need::Java])?;
                variables.insert("CHECKSTYLE", CHECKSTYLE.class_path()?.into());
                // Maven would prefer this JDK to the one on the `PATH`.
                variables.insert("JAVA_HOME", OsString::new());
            }
            Self::Python => {
                install_dependencies(&[Need::Python])?;
                variables.insert("RUFF", Tool::RUFF.path()?.into());
            }
            Self::Go | Self::TypeScript => {}
        }
        variables.insert("PATH", search_path(self.toolchains())?);
        Ok(variables)
    }
}

/// Environment variables, by name.
type Variables = BTreeMap<&'static str, OsString>;

/// A current copy of an example, with its dependencies. Other tests of the same example wait until it is dropped.
#[derive(Debug)]
pub struct Example {
    recipe: &'static Recipe,
    directory: PathBuf,
    variables: Variables,
    _lock: File,
}

impl Example {
    /// Copies an example, and installs its tools and dependencies if necessary.
    ///
    /// # Errors
    ///
    /// Fails if the installation does. Go must be on the `PATH`. A missing or outdated Java, Python or Node.js needs
    /// `micromamba` there.
    pub fn install(language: Language) -> Result<Self> {
        Self::of_recipe(language, language.recipe())
    }

    /// Like [`install`](Self::install), for the program that uses a library.
    ///
    /// # Errors
    ///
    /// Fails if the installation does.
    pub fn of_library(library: Library) -> Result<Self> {
        match library {
            Library::Watermill => Self::of_recipe(Language::Go, &WATERMILL),
            Library::Django => Self::of_recipe(Language::Python, &DJANGO),
            Library::PgOutbox => Self::of_recipe(Language::TypeScript, &PG_OUTBOX),
            Library::Modulith => Self::of_recipe(Language::Java, &MODULITH),
            Library::SqlAlchemy => Self::of_recipe(Language::Python, &SQLALCHEMY),
            Library::DjangoOrm => Self::of_recipe(Language::Python, &DJANGO_ORM),
            Library::SpringJpa => Self::of_recipe(Language::Java, &SPRING_JPA),
            Library::Node => Self::of_recipe(Language::TypeScript, &NODE),
            Library::Goose => Self::of_recipe(Language::Go, &GOOSE),
            Library::FirstService => Self::of_recipe(Language::Python, &FIRST_SERVICE),
            Library::Rails => {
                install_dependencies(&[Need::Ruby])?;
                Self::with_variables(&RAILS, Variables::from([("RAILS_ENV", "test".into())]))
            }
        }
    }

    fn of_recipe(language: Language, recipe: &'static Recipe) -> Result<Self> {
        Self::with_variables(recipe, language.install_tools()?)
    }

    fn with_variables(recipe: &'static Recipe, variables: Variables) -> Result<Self> {
        let name = recipe.directory.rsplit('/').next().unwrap_or_default();
        let directory = services_folder().join(format!("example-{name}"));
        create_dir(&directory)?;
        let lock = File::create(directory.join("lock")).map_err(Error::io("create the example's lock file"))?;
        lock.lock().map_err(Error::io("lock the example"))?;
        let example = Self { recipe, directory, variables, _lock: lock };
        example.copy_files()?;
        example.update_dependencies()?;
        Ok(example)
    }

    /// Runs the linters and the type checker.
    ///
    /// # Errors
    ///
    /// [`Error::Command`] with the findings.
    pub fn lint(&self) -> Result<()> {
        self.run_scripts(self.recipe.lint)
    }

    /// Builds both programs.
    ///
    /// # Errors
    ///
    /// [`Error::Command`] with the compiler's output.
    pub fn build(&self) -> Result<()> {
        self.run_scripts(self.recipe.build)
    }

    /// Returns the command for a built program. Start it with [`spawn_dependent`](super::spawn_dependent).
    #[must_use]
    pub fn command(&self, program: Program) -> Command {
        let words = match program {
            Program::Writer => self.recipe.writer,
            Program::Consumer => self.recipe.consumer,
            Program::Tests => self.recipe.tests,
        };
        self.prepare(dependent(words[0]), &words[1..])
    }

    /// Returns a line for a shell, which gives it the example's toolchain.
    #[must_use]
    pub fn export(&self) -> String {
        let assignments: Vec<String> =
            self.variables.iter().map(|(name, value)| format!("{name}='{}'", value.display())).collect();
        format!("export {}", assignments.join(" "))
    }

    /// Returns the directory of the copy.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    fn copy_files(&self) -> Result<()> {
        let original = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(self.recipe.directory);
        for name in self.recipe.manifests.iter().chain(self.recipe.sources) {
            run(self.prepare(Command::new("rm"), &["-rf", name]), "rm")?;
            let mut copy = Command::new("cp");
            copy.arg("-R").arg(original.join(name)).arg(&self.directory);
            run(copy, "cp")?;
        }
        Ok(())
    }

    fn update_dependencies(&self) -> Result<()> {
        let manifests = run(self.prepare(Command::new("cat"), self.recipe.manifests), "cat")?;
        // Holds the manifests of the last complete installation.
        let marker = self.directory.join("installed");
        if fs::read_to_string(&marker).is_ok_and(|installed| installed == manifests) {
            return Ok(());
        }
        eprintln!("installing the dependencies of {}", self.recipe.directory);
        write_file(&marker, "")?;
        self.run_scripts(self.recipe.install)?;
        write_file(&marker, &manifests)
    }

    fn run_scripts(&self, scripts: &[&str]) -> Result<()> {
        for script in scripts {
            // Some tools print their findings to stdout, and only a summary to stderr.
            let merged = format!("{script} 2>&1");
            run(self.prepare(Command::new("sh"), &["-c", &merged]), script)?;
        }
        Ok(())
    }

    fn prepare(&self, mut command: Command, arguments: &[&str]) -> Command {
        command.args(arguments).current_dir(&self.directory).envs(&self.variables);
        command
    }
}
