# The service's kind and roles, its account, and a folder and a group to try it with, for
# "pemba iam apply". See docs/iam/services.md.
services:
  docs:
    kinds:
      docs.document:
        actions: {read: viewer, share: admin}
    roles:
      docs.reader:
        permissions: [docs.documents.read]
      docs.author:
        includes: [docs.reader]
        permissions: [docs.documents.create, docs.documents.share]

organizations:
  acme:
    groups:
      reviewers: {}
    clouds:
      office:
        folders:
          plans: {}
          services:
            service_accounts:
              docs: {}
