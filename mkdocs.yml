# The site of the manual. `npm run site` copies the pages into dist/site-source, and builds them there with Zensical.
site_name: seqsvr
site_description: Numbers that only grow for every user or key, and readers that miss nothing
# Where the site is published. The page for a missing address needs it to find its styles and links below a path.
site_url: !ENV [SITE_URL, null]
docs_dir: pages
site_dir: site
theme:
  # The default fonts come from another host.
  font: false
  features: [navigation.tabs, navigation.footer, navigation.top, content.code.copy, search.highlight]
  palette:
    # The theme remembers the palette of the first visit. This one keeps following the system.
    - { media: '(prefers-color-scheme)', toggle: { icon: lucide/sun-moon, name: Switch to light mode } }
    - media: '(prefers-color-scheme: light)'
      scheme: default
      toggle: { icon: lucide/sun, name: Switch to dark mode }
    - media: '(prefers-color-scheme: dark)'
      scheme: slate
      toggle: { icon: lucide/moon, name: Follow the system }
plugins:
  # The default also splits at an underscore, so that a search for OUT_OF_RANGE would find every page with "of".
  - search: { separator: '[\s\-,:!=\[\]()\\"`/]+|\.(?!\d)' }
extra_javascript: [assets/mermaid.js, assets/tables.js]
extra_css: [assets/style.css]
markdown_extensions:
  - tables
  - sane_lists
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - { name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format '' }
  # Headings get the same anchors as in the repository.
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }

nav:
  - Start:
      - What seqsvr is: README.md
      - Tutorial: docs/tutorial.md
      - All pages: docs/README.md
      - docs/comparison.md
      - docs/performance.md
  - Concepts:
      - docs/concepts.md
      - GUARANTEES.md
      - docs/keys.md
      - docs/glossary.md
  - Guides for applications:
      - docs/endpoints.md
      - docs/readers.md
      - Libraries:
          - Node: docs/client.md
          - Python: clients/python/README.md
          - Go: clients/go/README.md
          - Java: clients/java/README.md
          - What they share: clients/README.md
      - docs/transactions.md
      - docs/sync-protocol.md
      - docs/messenger.md
      - The mark: docs/mark.md
      - mark/README.md
      - An existing schema: docs/existing-schema.md
      - docs/databases.md
      - docs/migration.md
      - Examples:
          - All examples: examples/README.md
          - Node and a browser: examples/inbox-sync/README.md
          - A chat in Go: examples/chat/README.md
          - Django: examples/django/README.md
          - FastAPI: examples/fastapi/README.md
          - Flask: examples/flask/README.md
          - Spring Boot: examples/spring-boot/README.md
          - Go: examples/go/README.md
          - Java: examples/java/README.md
          - Python: examples/python/README.md
          - HTTP: examples/http/README.md
          - gRPC: examples/raw-grpc/README.md
          - examples/orms/README.md
          - examples/databases/README.md
          - examples/sync-clients/README.md
          - examples/messenger/README.md
          - examples/existing-schema/README.md
          - examples/move/README.md
          - examples/sqlalchemy/README.md
          - examples/go-postgresql/README.md
          - examples/jdbc/README.md
  - Operations:
      - Troubleshooting: OPERATIONS.md
      - docs/late-messages.md
      - docs/runbooks.md
      - Install:
          - docs/operations/one-node.md
          - docs/operations/three-machines.md
          - docs/operations/sizing.md
          - docs/operations/setup.md
          - docs/operations/services.md
          - docs/operations/kubernetes.md
          - docs/gateway.md
          - deploy/README.md
      - SECURITY.md
      - docs/operations/certificates.md
      - docs/operations/monitoring.md
      - docs/operations/changes.md
      - docs/operations/sets.md
      - docs/operations/upgrade.md
      - docs/operations/backups.md
      - docs/operations/recovery.md
  - Reference:
      - Servers:
          - docs/reference/commands.md
          - docs/reference/config.md
          - docs/reference/metrics.md
          - docs/reference/events.md
      - Generated API references:
          - Node: api/index.html
          - Python: api/python/seqsvr.html
          - Python's asyncio: api/python/seqsvr/asyncio.html
          - Go: api/go/README.md
          - Java: api/java/seqsvr/package-summary.html
      - Clients:
          - More on the Node client: docs/client-reference.md
          - docs/reference/errors.md
          - docs/reference/scopes.md
      - Protocols:
          - docs/redis.md
          - docs/http.md
          - docs/grpc.md
          - docs/reader-protocol.md
          - docs/history-format.md
      - docs/reference/compatibility.md
      - CHANGELOG.md
  - For contributors:
      - ARCHITECTURE.md
      - docs/internals/decisions.md
      - docs/internals/rules.md
      - docs/internals/raft-hazards.md
      - docs/internals/timeouts.md
      - Source folders:
          - src/raft/README.md
          - src/store/README.md
          - src/arbiter/README.md
          - src/alloc/README.md
          - src/client/README.md
      - CONTRIBUTING.md
      - docs/internals/releasing.md
      - Tests:
          - test/README.md
          - docs/internals/verification.md
          - test/clients/README.md
          - test/bench/README.md
          - test/sim/corpus/README.md
