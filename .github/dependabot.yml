# Watches the dependencies for updates and advisories. Advisories also need the settings that docs/RELEASING.md names.
version: 2
updates:
  - package-ecosystem: cargo
    directories: [/]
    schedule: { interval: monthly }
    # The lock file decides what is in the module and the program. The manifests say what users may combine with the crate.
    versioning-strategy: lockfile-only
    groups:
      crates: { patterns: ["*"] }

  - package-ecosystem: github-actions
    directories: [/]
    schedule: { interval: monthly }
    groups:
      actions: { patterns: ["*"] }

  - package-ecosystem: npm
    directories: [/, /clients/node]
    schedule: { interval: monthly }
    versioning-strategy: increase-if-necessary
    groups:
      npm: { patterns: ["*"] }

  - package-ecosystem: pip
    directories: [/clients/python, /scripts]
    schedule: { interval: monthly }
    versioning-strategy: increase-if-necessary
    groups:
      pip: { patterns: ["*"] }

  - package-ecosystem: gomod
    directories: [/examples/go-http]
    schedule: { interval: monthly }
    groups:
      go: { patterns: ["*"] }

  - package-ecosystem: maven
    directories: [/examples/java-spring]
    schedule: { interval: monthly }
    groups:
      maven: { patterns: ["*"] }

  # With a limit of 0, only an advisory opens a pull request.
  # An update of these packages would force it on their users. In the benchmarks, it can change the results.
  - package-ecosystem: gomod
    directories: [/clients/go, /clients/go/redsync, /benches/counter, /benches/etcd, /benches/packages/go]
    schedule: { interval: monthly }
    open-pull-requests-limit: 0

  - package-ecosystem: maven
    directories: [/clients/java]
    schedule: { interval: monthly }
    open-pull-requests-limit: 0
