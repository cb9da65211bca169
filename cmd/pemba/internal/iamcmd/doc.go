// Package iamcmd has the commands below "pemba iam".
package iamcmd
