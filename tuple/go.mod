module github.com/pemba-authz/pemba/tuple

go 1.26.0
