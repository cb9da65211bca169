# A service of your own, for "pemba iam apply". See docs/iam/terraform.md.
services:
  notes:
    kinds:
      notes.notebook: {}
      notes.page:
        parents: [notes.notebook]
        actions: {read: viewer, write: editor, publish: none}
    roles:
      notes.reader:
        permissions: [notes.notebooks.get, notes.pages.list, notes.pages.read]
      notes.publisher:
        description: Writes and publishes pages
        includes: [notes.reader]
        permissions: [notes.pages.write, notes.pages.publish]
folders:
  acme/shop/staging:
    bindings:
      notes.publisher: [group:developers]
