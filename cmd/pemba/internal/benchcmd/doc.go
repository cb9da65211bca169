// Package benchcmd has the command "pemba bench".
package benchcmd
