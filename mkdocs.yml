# `make docs` builds the site. Its pages and navigation come from docs/README.md; see docs/site/hooks.py.
site_name: coord
site_description: Jobs, schedules, durable workflows and locks for Python
docs_dir: docs/site/static
site_dir: build/site
strict: true
hooks: [docs/site/hooks.py]
extra_css: [site.css]

validation:
  omitted_files: ignore  # the hooks check this; pages of source files are only linked
  absolute_links: warn
  anchors: warn
  unrecognized_links: warn

theme:
  name: material
  font: false  # the site loads nothing from other hosts
  features: [content.code.copy, navigation.footer, navigation.indexes, navigation.prune, navigation.tabs, toc.follow]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}

markdown_extensions:
  - admonition
  - sane_lists
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}  # as on GitHub
  - pymdownx.superfences:
      custom_fences:
        - {name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format ""}

plugins:
  - search:
      separator: '[\s\-.,:=()\[\]"/]+'
  - mkdocstrings:
      handlers:
        python:
          options:
            extensions: [griffe_sphinx, docs/site/reference.py]
            docstring_options:
              returns_multiple_items: false
              returns_named_value: false
              warn_missing_types: false
              warn_unknown_params: false  # docstrings describe related parameters together: "by, why"
            docstring_section_style: list
            filters: ["!^_"]
            inherited_members: true
            members_order: source
            merge_init_into_class: true
            show_overloads: false
            show_if_no_docstring: true
            signature_crossrefs: true
            show_root_heading: true
            show_signature_annotations: true
            separate_signature: true
            line_length: 1000  # a shorter one starts a formatter for each signature
            show_source: false
