//! What an app must change gets a warning, and the changed app gets none.

use super::plan_for;

/// A path, its text with and without the problem, and a part of the warning.
#[rustfmt::skip]
const CASES: &[(&str, &str, &str, &str)] = &[
    ("a.py", "SQLALCHEMY_DATABASE_URI = 'sqlite:///a'", "A = getenv('DATABASE_URI', 'sqlite:///a')", "SQLite"),
    ("a.cs", "a.UseInMemoryDatabase(b)", "a.UseNpgsql(b)", "in memory"),
    ("config/database.yml", "adapter: sqlite3", "adapter: sqlite3\nadapter: postgresql", "SQLite"),
    ("application.properties", "url=jdbc:h2:mem:a", "# url=jdbc:h2:mem:a", "in memory"),
    ("a/settings.py", "ALLOWED_HOSTS = ['a.test']", "ALLOWED_HOSTS = ['*']", "ALLOWED_HOSTS"),
    ("a/settings.py", "DEBUG = True", "DEBUG = False", "debug mode"),
    ("a/settings.py", "contrib.staticfiles", "contrib.staticfiles whitenoise", "no static files"),
    ("config.php", "$base_url = 'http://localhost/a'", "$base_url = '/'", "links lead"),
    ("vite.config.js", "  base: '/shop/'", "  base: '/'", "below a path"),
    ("vite.config.js", "  proxy: {", "  // proxy: {", "this proxy"),
    ("a.js", "fetch('http://localhost:81/a')", "fetch('/a')", "go to localhost"),
    ("a.js", "db.sync({ force: true })", "db.sync()", "drops its tables"),
    ("a.py", "st.secrets['A']", "os.environ['A']", "secrets.toml"),
    ("app.py", "app = Flask()\n__main__\n db.create_all()", "app = Flask()\ndb.create_all()", "skips the block"),
    ("requirements.txt", "opencv-python", "opencv-python-headless", "system package"),
    ("api/a.js", "exports.handler = a", "exports.a = a", "serverless"),
    ("requirements.txt", "Django==2.0.1", "Django==2.1.15", "2.1.5"),
    ("routes/console.php", "Schedule::call()", "// Schedule::call()", "timer"),
    ("requirements.txt", "", "-e lib", "lib/pyproject.toml"),
    ("requirements.txt", "celery==5", "celery-types", "background jobs"),
    ("main.py", "serve(settings.port)", "serve(os.environ['PORT'])", "read $PORT"),
    ("main.py", "run(port=81)\nrun(port=82)", "run(port=81)", "listens on 81"),
    ("package.json", r#"{"dependencies": {"a": "1"}}"#, r#"{"scripts": {"lint": "a"}}"#, "package.json; if"),
    (".gitignore", "config.ini", "", "create it from config.ini.dist"),
];

#[test]
fn each_problem_gets_a_warning_until_it_is_solved() {
    let warnings = |file| {
        let files = [
            ("requirements.txt", ""),
            ("main.py", ""),
            ("manage.py", "DJANGO_SETTINGS_MODULE"),
            ("config.ini", ""),
            ("lib/pyproject.toml", ""),
            ("config.ini.dist", ""),
            file,
        ];
        plan_for(&files).unwrap().warnings.concat()
    };
    for &(path, bad, good, warning) in CASES {
        assert!(warnings((path, bad)).contains(warning), "{bad}");
        assert!(!warnings((path, good)).contains(warning), "{good}");
    }
    let for_development = ("config/development.js", "fetch('http://localhost')");
    assert!(!warnings(for_development).contains("localhost"));
}

#[test]
fn only_a_very_old_ruby_gets_a_warning() {
    for (version, count) in [("2.2.1", 1), ("2.7", 0), ("3", 0)] {
        let files = [
            ("Gemfile", ""),
            ("config.ru", ""),
            (".ruby-version", version),
        ];
        assert_eq!(plan_for(&files).unwrap().warnings.len(), count);
    }
}

#[test]
fn a_client_that_only_a_development_script_runs_is_not_built() {
    for (script, is_built) in [("build", true), ("dev", false)] {
        let root = format!(
            r#"{{"scripts": {{"start": "a", "{script}": "npm run c", "c": "cd client"}}}}"#
        );
        let setup = plan_for(&[("package.json", &root), ("client/package.json", "{}")]).unwrap();
        assert_eq!(!setup.warnings.concat().contains("not built"), is_built);
    }
}
