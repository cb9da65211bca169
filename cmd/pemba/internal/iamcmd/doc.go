// Package iamcmd implements the commands below "pemba iam".
//
// Most files hold the commands for one kind of resource. They call Yandex Cloud's API, which is the
// public API of Yandex Cloud's IAM that pemba also serves. For everything that this API lacks, they
// call pemba's own AdminService. call.go has the helpers for calling and printing.
//
// "pemba iam apply" and "pemba iam export" leave their logic to package iamfile. The type fileServer
// sends the requests for it.
package iamcmd
