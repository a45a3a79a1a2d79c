// Package dockersocket puts a socket of Shoal's at the path of Docker's, and never replaces one that is in use.
//
// The path becomes a hard link. A symbolic one would lead nowhere in a container that has /run at another place.
package dockersocket

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"syscall"
)

const (
	// Path is where Docker's clients look for the daemon.
	Path = "/run/docker.sock"
	// Key is the setting of daemon.json with which shoald claims Path.
	Key = "as-docker"
	// Name is that of the socket for Docker's tools, in the daemon's exec-root.
	Name = "tools.sock"
)

// IsClaimed reports whether path leads to the socket own.
func IsClaimed(path, own string) bool {
	a, errA := os.Stat(path)
	b, errB := os.Stat(own)
	return errA == nil && errB == nil && os.SameFile(a, b)
}

// CheckFree returns an error if path is in use by anything but the socket own.
func CheckFree(path, own string) error {
	if IsClaimed(path, own) {
		return nil
	}

	// A listener rejects the wrong type without noticing. A real connection would make systemd start dockerd.
	conn, err := net.Dial("unixgram", path)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, fs.ErrNotExist):
		return nil
	case err == nil:
		conn.Close()
	case !errors.Is(err, syscall.EPROTOTYPE):
		return err
	}

	return fmt.Errorf("a program listens at %s already", path)
}

// Claim makes path lead to the socket own. It replaces a dead socket, and the mount point that a bind has left there.
func Claim(path, own string) error {
	if err := CheckFree(path, own); err != nil || IsClaimed(path, own) {
		return err
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	err := os.Link(own, path)
	if errors.Is(err, syscall.EXDEV) {
		return fmt.Errorf("%s is on another file system than %s: change exec-root", own, path)
	}
	return err
}

// Release removes path if it leads to the socket own.
func Release(path, own string) error {
	if !IsClaimed(path, own) {
		return nil
	}
	return os.Remove(path)
}
