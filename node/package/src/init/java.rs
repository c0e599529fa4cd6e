//! Java and Kotlin, with Maven or Gradle.

use super::{
    directory::{Directory, parent},
    patterns::{capture, is_match, is_older},
    resources::Resource,
    stack::{Stack, only_server},
};
use crate::error::Result;

/// A word in the build file that shows an executable archive, the task of Gradle that builds it,
/// and the system property for the port.
const FRAMEWORKS: [(&str, &str, &str); 7] = [
    ("quarkus", "quarkusBuild", "quarkus.http.port"),
    ("micronaut", "shadowJar", "micronaut.server.port"),
    ("springframework.boot", "bootJar", "server.port"),
    ("spring.boot", "bootJar", "server.port"),
    ("ktor", "shadowJar", "ktor.deployment.port"),
    ("shadow", "shadowJar", "server.port"),
    ("maven-shade-plugin", "", "server.port"),
];
const VERSION: &str = r#"(?:<(?:java\.version|jdk\.version|maven\.compiler\.\w+|release)>|JavaLanguageVersion\.of\(|jvmToolchain\(|JavaVersion\.VERSION_|(?:sourceCompatibility|java\.runtime\.version)\s*=)[\s'"]*(?:1[._])?([0-9]+)"#;
const SPRING_BOOT_VERSION: &str = r#"(?:starter-parent</artifactId>\s*<version>|springframework\.boot["')]+ version ["'])([0-9.]+)"#;
/// The first Gradle and Spring Boot that run on a later Java, and the Java for earlier ones.
const OLD_TOOLS: [(&str, &str, u32); 3] =
    [("5.0", "2.1", 8), ("7.3", "2.5", 11), ("8.5", "3.2", 17)];

pub(super) fn examine(directory: &Directory, marker: &str) -> Result<Option<Stack>> {
    let is_maven = marker == "pom.xml";
    let framework = |file: &str| {
        let text = directory.text(file);
        FRAMEWORKS.into_iter().find(|it| text.contains(it.0))
    };
    let has_code = |file: &str| {
        directory
            .path()
            .join(parent(file))
            .join("src/main")
            .is_dir()
    };
    let modules = directory
        .named(if is_maven {
            "pom.xml"
        } else {
            "build.gradle build.gradle.kts"
        })
        .filter(|file| has_code(file) && framework(file).is_some());
    let module = only_server(
        modules,
        |file| directory.text(file).contains("starter-web"),
        &format!(
            "{marker} has no module with Spring Boot, Quarkus, Micronaut, Ktor or a shaded jar"
        ),
    );
    let file = module.clone().unwrap_or(marker);
    let (name, task, port) = framework(file).unwrap_or(("", "assemble", ""));
    let version = version(directory, [file, marker])?;
    // JHipster and Vaadin build their pages only with this profile.
    let build_file = directory.text(file);
    let profile = capture(r"<profile>\s*<id>(prod|production)</id>", &build_file)
        .map(|it| format!(" -P{it}"));
    let (image, build, output, archives) = match is_maven {
        true => (
            "maven:3-eclipse-temurin-",
            format!(
                "mvn --batch-mode -DskipTests{} package",
                profile.unwrap_or_default()
            ),
            "target",
            "",
        ),
        false => ("gradle:jdk", gradle(directory, task), "build", "/libs"),
    };
    let archives = if name == "quarkus" {
        "/quarkus-app"
    } else {
        archives
    };
    let link = module.as_ref().map(|file| {
        format!(
            "# The executable archive is the largest one.\n\
         RUN ln -sf \"$(ls -S {}{output}{archives}/*.[jw]ar | head -n 1)\" app.jar",
            parent(file)
        )
    });
    let link = link.unwrap_or_default();
    let command = module.map(|_| Some(format!("java -D{port}=$PORT -jar app.jar")));
    let stack = Stack::new(format!("{file}: Java {version}"), command)
        .with("image", image)
        .with("version", version.to_string())
        .with("build", build)
        .with("link", link);
    Ok(Some(Stack {
        database: database(directory, parent(file)),
        ignored: ".gradle\nbuild\n*/build\n*/target\n",
        // These may ignore the property.
        listener: is_match("ktor|shad", name).then_some("java kt"),
        ..stack
    }))
}

/// Returns a resource in place of the local server in the settings of Spring Boot.
fn database(directory: &Directory, module: &str) -> Option<Resource> {
    let read = |it| directory.text(&format!("{module}src/main/resources/application.{it}"));
    let settings = ["properties", "yaml", "yml"].map(read).join("\n");
    // A host without a dot is this machine or a container of the developer.
    let local = r"(?m)^(?:spring\.datasource\.| +)url\b.*jdbc:(mariadb|mysql|postgresql)://(?:[\w-]+[:/]|127\.|\$|.*\})";
    let driver = capture(local, &settings).filter(|_| settings.contains("spring"))?;
    let kind = ["mariadb", "mysql", "postgres"]
        .into_iter()
        .find(|it| driver.starts_with(it))?;
    let url = format!("URL=jdbc:{driver}://{{host}}:{{port}}/{{database}}");
    let variables =
        [url.as_str(), "USERNAME", "PASSWORD"].map(|it| format!("SPRING_DATASOURCE_{it}"));
    Some(Resource {
        variables: variables.into(),
        ..Resource::new(kind, "DATABASE")
    })
}

fn gradle(directory: &Directory, task: &str) -> String {
    // The script `gradlew` often has CRLF or is not executable. This is what it runs.
    const WRAPPER: &str = "gradle/wrapper/gradle-wrapper.jar";
    match directory.paths().any(|it| it == WRAPPER) {
        true => {
            format!("java -cp {WRAPPER} org.gradle.wrapper.GradleWrapperMain --no-daemon {task}")
        }
        false => format!("gradle --no-daemon {task}"),
    }
}

fn version(directory: &Directory, build_files: [&str; 2]) -> Result<u32> {
    let mut files = ["system.properties"].into_iter().chain(build_files);
    let declared = files.find_map(|it| capture(VERSION, &directory.text(it)).map(str::to_owned));
    let declared = declared.or(directory.version(&[".java-version"], &["java"], 1)?);
    let wrapper = directory.text("gradle/wrapper/gradle-wrapper.properties");
    let gradle = capture(r"gradle-([0-9.]+)-", &wrapper).unwrap_or_default();
    let texts = build_files.map(|it| directory.text(it)).concat();
    let spring = capture(SPRING_BOOT_VERSION, &texts).unwrap_or_default();
    let newest = OLD_TOOLS
        .into_iter()
        .find(|it| is_older(gradle, it.0) || is_older(spring, it.1));
    let default = newest.map_or(21, |it| it.2);
    // Of the old versions, only those with long-term support have images.
    Ok(
        match declared.and_then(|it| it.parse().ok()).unwrap_or(default) {
            ..=8 => 8,
            9..=11 => 11,
            12..=17 => 17,
            version => version,
        },
    )
}
