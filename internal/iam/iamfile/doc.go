// Package iamfile compares YAML files that declare the data of the IAM with the data itself,
// and plans the changes that make them equal. It also writes such files. See DESIGN.md.
package iamfile
