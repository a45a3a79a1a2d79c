package main

import (
	"fmt"
	"io"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// openTerminal returns a new terminal, and a function that opens the process's end of it.
func openTerminal(t *testing.T) (*terminal, func() *os.File) {
	t.Helper()
	master, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	check(t, err)
	defer unix.Close(master)

	number, err := unix.IoctlGetInt(master, unix.TIOCGPTN)
	check(t, err)
	check(t, unix.IoctlSetPointerInt(master, unix.TIOCSPTLCK, 0))

	term, err := newTerminal(uintptr(master))
	check(t, err)
	t.Cleanup(func() { term.Close() })

	return term, func() *os.File {
		slave, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
		check(t, err)
		t.Cleanup(func() { slave.Close() })
		return slave
	}
}

func TestTerminalOutputEndsWithTheProcess(t *testing.T) {
	term, openSlave := openTerminal(t)
	first := openSlave()
	_, _ = first.WriteString("a")
	first.Close()

	output, read := make(chan string), make(chan struct{})
	go func() {
		_, _ = term.Read(make([]byte, 1))
		close(read)
		rest, _ := io.ReadAll(term)
		output <- string(rest)
	}()

	<-read
	_, _ = openSlave().WriteString("after reopening") // and stays open, as in a process that was left behind
	term.endOutput()
	if got := <-output; got != "after reopening" {
		t.Errorf("got %q", got)
	}
}

func TestClosedTerminalHangsUp(t *testing.T) {
	term, openSlave := openTerminal(t)
	slave := openSlave()

	check(t, term.Close())
	check(t, term.resize(24, 80))
	if n, err := slave.Read(make([]byte, 1)); n > 0 || err == nil {
		t.Errorf("the process read %d bytes", n)
	}
	if _, err := term.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("the shim read: %v", err)
	}
}
