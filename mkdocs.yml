site_name: FileGrid
site_description: A distributed file store for teams that run their own Linux machines
use_directory_urls: false  # so that site/index.html also works without a web server

theme:
  name: material
  font: false  # load no fonts from other hosts
  features: [content.code.copy, navigation.sections, search.highlight]

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

exclude_docs: |
  /mkdocs_hooks.py
  __pycache__/

hooks: [docs/mkdocs_hooks.py]

plugins:
  - search
  - offline
  - mkdocstrings:
      handlers:
        python:
          options:
            docstring_style: sphinx
            # Many documented parameters are passed through **options, which causes warnings.
            docstring_options: {warnings: false}
            filters: ["!^_"]
            heading_level: 3
            members_order: source
            separate_signature: true
            show_root_heading: true
            show_root_full_path: false
            show_signature_annotations: true
            show_source: false

markdown_extensions:
  - tables
  - toc: {permalink: true}
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format

nav:
  - Home: index.md
  - Getting started:
      - Overview: overview.md
      - tutorial.md
      - comparison.md
  - How-to guides for users:
      - sync.md
      - mount.md
      - python.md
      - s3.md
      - gateway.md
      - watching.md
  - How-to guides for operators:
      - install.md
      - operating.md
      - rights.md
      - access.md
      - monitoring.md
      - backup.md
      - upgrading.md
      - troubleshooting.md
  - Reference:
      - Commands and settings: reference.md
      - api.md
      - limits.md
      - performance.md
      - glossary.md
      - changelog.md
  - Design:
      - architecture.md
      - security.md
      - safety.md
      - election.md
      - health.md
      - healing.md
      - formats.md
      - simulation.md
      - Decisions:
          - decisions/0001-one-kind-of-session.md
          - decisions/0002-a-chunk-may-be-made-of-parts.md
          - decisions/0003-votes-in-the-log.md
          - decisions/0004-restraint-is-bounded.md
          - decisions/0005-late-is-measured-by-others.md
          - decisions/0006-an-older-disk-is-found-by-others.md
          - decisions/0007-heads-sign-by-the-authoritys-name.md
          - decisions/0008-the-gateway-reads-http-by-itself.md
          - decisions/0009-short-contents-live-with-their-names.md
  - contributing.md
