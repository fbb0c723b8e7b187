# Zensical's settings. stage.py adds the navigation, and writes the result to target/site/, which paths are relative to.
site_name: Waltz
docs_dir: pages
site_dir: html
use_directory_urls: false
theme:
  # Web fonts would come from another host, and so would Mermaid without the copy below.
  font: false
  features: [content.code.copy, content.tabs.link, navigation.footer, navigation.sections, navigation.tabs]
extra_css: [style.css]
extra_javascript: [mermaid.js]
markdown_extensions:
  - toc: { permalink: true }
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences: [{ name: mermaid, class: mermaid }]
  - pymdownx.tabbed: { alternate_style: true }
plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [../../bindings/python]
          options:
            # The sources are parsed, not imported, so the native library need not be built.
            allow_inspection: false
            filters: ["!^_"]
            inherited_members: true
            merge_init_into_class: true
            show_if_no_docstring: true
            show_root_toc_entry: false
            show_signature_annotations: true
            separate_signature: true
            show_source: false
