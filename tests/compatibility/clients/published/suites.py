"""The two suites: their jars, their test classes, and the tests that are excluded."""

from __future__ import annotations

import tomllib
from dataclasses import dataclass
from pathlib import Path

from tests.harness import apache
from tests.harness.maven import QUICK_JVM, Jars, cached, run

HERE = Path(__file__).parent
CURATOR_VERSION = "5.9.0"
_COMMON = (
    *apache.JARS.artifacts,
    "org.junit.jupiter:junit-jupiter:5.6.2",
    "org.junit.platform:junit-platform-launcher:1.6.2",
    "org.slf4j:slf4j-api:2.0.13",
    "org.hamcrest:hamcrest:2.2",
    "org.mockito:mockito-core:4.9.0",
)


@dataclass(frozen=True)
class Exclusion:
    """Why a test method is not expected to pass on zkd."""

    reason: str
    run: bool
    """Whether the method runs nevertheless, to show that it still fails."""


@dataclass(frozen=True)
class Suite:
    """The published tests of one project. NAME.toml lists the classes."""

    name: str
    jars: Jars
    replacements: tuple[str, ...]
    """The sources in java/ that put zkd in the place of the Java server."""
    rewritten: bool = False
    """Whether java/Rewriter.java changes classes of the jars."""
    options: tuple[str, ...] = ()
    """Java options that the project's own build gives its tests."""

    def classpath(self, zkd: bool) -> str:
        """The class path of a run on zkd, or of a run on the Java server."""
        names = ("Runner", "Zkd", *(self.replacements if zkd else ()))
        if self.rewritten:
            names += ("Rewriter",)
        path = self.jars.compiled(*(HERE / "java" / f"{name}.java" for name in names))
        if not self.rewritten:
            return path

        def rewrite(target: Path) -> None:
            (tests,) = self.jars.directory().glob("*-tests.jar")
            server = "zkd" if zkd else "apache"
            run("java", *QUICK_JVM, "-cp", path, "zkd.Rewriter", tests, target, server)

        return f"{cached(f'{self.name}-rewritten', path.encode(), rewrite)}:{path}"

    def classes(self) -> list[TestClass]:
        """The classes to run. Raises ValueError if an exclusion names another class."""
        listed = tomllib.loads((HERE / f"{self.name}.toml").read_text())
        found = {
            name: TestClass(self, package, name, listed.get("options", {}).get(name, []), {})
            for package, names in listed["classes"].items()
            for name in names
        }
        for group in listed.get("excluded", ()):
            for name, methods in group["tests"].items():
                if name not in found:
                    raise ValueError(
                        f"{self.name}.toml excludes tests of {name}, an unlisted class"
                    )
                exclusion = Exclusion(group["reason"], group.get("run", True))
                found[name].excluded.update(dict.fromkeys(methods, exclusion))
        return list(found.values())


@dataclass(frozen=True)
class TestClass:
    """A JUnit class, its own Java options, and its excluded methods by name."""

    __test__ = False

    suite: Suite
    package: str
    name: str
    options: list[str]
    excluded: dict[str, Exclusion]


ZOOKEEPER = Suite(
    "zookeeper",
    Jars(
        "zookeeper-tests",
        (
            *_COMMON,
            f"org.apache.zookeeper:zookeeper:{apache.VERSION}:tests",
            "org.apache.commons:commons-collections4:4.4",
            "junit:junit:4.13.2",
            "org.apache.kerby:kerb-simplekdc:2.0.0",
            "org.bouncycastle:bcpkix-jdk18on:1.75",
            "org.burningwave:tools:0.27.2",  # the version in ZooKeeper's build fails on Java 25
            "org.javassist:javassist:3.30.2-GA",
        ),
        apache.JARS.without,
    ),
    replacements=(
        "ZkdCnxnFactory",
        "JMXEnv",
        "MetricsUtils",
        "Member",
        "ZooKeeperServerEmbeddedImpl",
    ),
    rewritten=True,
    options=(
        "-Dzookeeper.DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=",
    ),
)
CURATOR = Suite(
    "curator",
    Jars(
        "curator-tests",
        (
            *_COMMON,
            *(
                f"org.apache.curator:curator-{part}:{CURATOR_VERSION}{classifier}"
                for part in ("client", "framework", "recipes")
                for classifier in ("", ":tests")
            ),
            f"org.apache.curator:curator-test:{CURATOR_VERSION}",
            "org.apache.commons:commons-math:2.2",
            "org.assertj:assertj-core:3.23.1",
            "org.awaitility:awaitility:4.1.1",
            "com.fasterxml.jackson.dataformat:jackson-dataformat-yaml:2.18.1",
        ),
        apache.JARS.without,
    ),
    replacements=("ZooKeeperServerEmbeddedAdapter",),
)
SUITES = (ZOOKEEPER, CURATOR)
