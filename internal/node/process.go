package node

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/node/config"
)

// notifyTimeout bounds a message to systemd.
const notifyTimeout = 5 * time.Second

// writePidfile writes the process ID to path, unless path is empty. The file stays locked until remove is called or
// the process exits, which tells a running daemon's file from a stale one.
func writePidfile(path string) (remove func(), err error) {
	if path == "" {
		return func() {}, nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, err
	}

	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return nil, err
	}

	if !tryLock(f) {
		f.Close()
		return nil, fmt.Errorf(`another daemon is using %s: stop it, or set "pidfile" to another path`, path)
	}

	err = f.Truncate(0)
	if err == nil {
		_, err = fmt.Fprintln(f, os.Getpid())
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}

	return func() {
		os.Remove(path)
		f.Close()
	}, nil
}

// lockRoots keeps other daemons out of the data and exec roots until unlock is called or the process exits.
func lockRoots(cfg *config.Config) (unlock func(), err error) {
	data, err := lockRoot("data-root", cfg.DataRoot)
	if err != nil {
		return nil, err
	}

	exec, err := lockRoot("exec-root", cfg.ExecRoot)
	if err != nil {
		data.Close()
		return nil, err
	}

	return func() {
		exec.Close()
		data.Close()
	}, nil
}

// lockRoot locks a file in dir. The file is named after the setting key, so that one directory can be both roots.
func lockRoot(key, dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, key+".lock"), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}

	if !tryLock(f) {
		f.Close()
		return nil, fmt.Errorf("another daemon is using %s: stop it, or set %q to another path", dir, key)
	}

	return f, nil
}

// tryLock locks f until it is closed, and reports false if another daemon holds the lock. Only a write lock counts:
// any user who can read the file can take a read lock.
func tryLock(f *os.File) bool {
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	if unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &lock) == nil {
		return true
	}

	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) != nil || lock.Type != unix.F_WRLCK
}

// takeNotifySocket returns the address of systemd's notification socket, or "". It removes it from the environment,
// because runc would pass the socket on to containers and wait for them to report.
func takeNotifySocket() string {
	addr := os.Getenv("NOTIFY_SOCKET")
	os.Unsetenv("NOTIFY_SOCKET")
	return addr
}

// notifyReady tells systemd that the API is being served.
func notifyReady(addr string) error { return notifySystemd(addr, "READY=1") }

// notifySystemd sends a message of sd_notify(3). It does nothing if addr is empty.
func notifySystemd(addr, message string) error {
	if addr == "" {
		return nil
	}

	conn, err := net.DialTimeout("unixgram", addr, notifyTimeout)
	if err != nil {
		return err
	}
	defer conn.Close()

	if err := conn.SetDeadline(time.Now().Add(notifyTimeout)); err != nil {
		return err
	}

	_, err = conn.Write([]byte(message))
	return err
}

// setProxyEnv puts the configured proxies into the environment. It must run before the first HTTP request, because
// net/http reads the variables only once.
func setProxyEnv(cfg *config.Config) error {
	p := cfg.Proxies
	for name, value := range map[string]string{"HTTP_PROXY": p.HTTP, "HTTPS_PROXY": p.HTTPS, "NO_PROXY": p.NoProxy} {
		if value == "" {
			continue
		}
		if err := errors.Join(os.Setenv(name, value), os.Setenv(strings.ToLower(name), value)); err != nil {
			return fmt.Errorf("setting %s: %w", name, err)
		}
	}

	return nil
}
