package main

import (
	"errors"
	"os"
	"testing"
)

func TestARemoteSocketsRefusalIsNotTakenForAStoppedDaemon(t *testing.T) {
	for stderr, want := range map[string]bool{
		"dial unix /run/shoal.sock: connect: permission denied":         true,
		"dial unix /run/shoal.sock: connect: no such file or directory": false,
		"anna@host: Permission denied (publickey).":                     false,
	} {
		if got := errors.Is(classifyLoginError(errors.New(stderr)), os.ErrPermission); got != want {
			t.Errorf("%s: got %t, want %t", stderr, got, want)
		}
	}
}
