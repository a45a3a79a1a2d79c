package main

import (
	"os"
	"slices"
	"syscall"
)

// variablesFlag selects the mode in which this program only sets variables; see execWithVariables.
const variablesFlag = "--env"

// execWithVariables takes DIR NAME... -- COMMAND [ARG...]. It sets each variable to the content of the file DIR/NAME,
// and replaces this process with the command.
func execWithVariables(argv []string) {
	end := slices.Index(argv, "--")
	if end < 1 || end == len(argv)-1 {
		die(1, "usage: shoal-init --env DIR NAME... -- COMMAND [ARG...]")
	}

	dir, names, command := argv[0], argv[1:end], argv[end+1:]
	for _, name := range names {
		value, err := os.ReadFile(dir + "/" + name)
		if err == nil {
			err = syscall.Setenv(name, string(value))
		}
		if err != nil {
			die(126, "cannot set the variable "+name+": "+err.Error())
		}
	}

	path, err := lookPath(command[0])
	if err != 0 {
		exitExecFailed(command[0], err)
	}

	exitExecFailed(path, syscall.Exec(path, command, syscall.Environ()).(syscall.Errno))
}
