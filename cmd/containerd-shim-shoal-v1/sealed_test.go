package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestSealedProgram(t *testing.T) {
	path := filepath.Join(t.TempDir(), "crun")
	install := func(source string) {
		t.Helper()
		program, err := os.ReadFile(source)
		check(t, err)
		check(t, os.WriteFile(path+".new", program, 0o700))
		check(t, os.Rename(path+".new", path))
	}

	var program sealedProgram
	open := func() (*os.File, os.FileInfo) {
		t.Helper()
		f, err := program.open(path)
		check(t, err)
		t.Cleanup(func() { f.Close() })
		info, err := f.Stat()
		check(t, err)
		return f, info
	}

	install("/bin/true")
	first, firstInfo := open()
	if _, err := first.WriteAt([]byte("x"), 0); err == nil || first.Truncate(0) == nil {
		t.Error("the copy can be changed")
	}
	if _, info := open(); !os.SameFile(info, firstInfo) {
		t.Error("an unchanged program was copied again")
	}

	install("/bin/false")
	if upgraded, _ := open(); exec.CommandContext(t.Context(), upgraded.Name()).Run() == nil {
		t.Error("the old program runs after an upgrade")
	}
	check(t, exec.CommandContext(t.Context(), first.Name()).Run())
}

func TestScriptsAreNotSealed(t *testing.T) {
	script := filepath.Join(t.TempDir(), "crun")
	check(t, os.WriteFile(script, []byte("#!/bin/sh\n"), 0o700))
	if _, err := new(sealedProgram).open(script); err == nil {
		t.Error("copied a script")
	}
}
