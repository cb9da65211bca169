# The linters of "make lint". Generated files are not checked.
version: "2"

linters:
  default: none
  enable:
    - errcheck
    - errorlint
    - govet
    - lll
    - staticcheck
    - unused
  settings:
    lll:
      line-length: 160
      tab-width: 1
    staticcheck:
      # These are the default checks of the staticcheck command. The QF checks are refactorings that
      # editors offer, not faults.
      checks: [all, -QF*, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022]
  exclusions:
    generated: strict
    rules:
      # Code that writes a file checks the error of Close. Elsewhere, neither this error nor a
      # failure to print leaves anything to do.
      - linters: [errcheck]
        text: 'Error return value of `(.*\.Close|fmt\.Fprint(f|ln)?|cli\.Print(ln)?)` is not checked'

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
