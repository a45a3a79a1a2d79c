package git

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/unprivileged"
)

// Confine makes the working directory the root of this process, and gives up root's rights for good. No path, link or
// program of the host is in reach afterwards, except for copies of the resolver's settings: see [DropResolver].
func Confine(remotes []shoalapi.GitRemote) error {
	needsRoots := func(r shoalapi.GitRemote) bool { return r.CACert == "" && strings.HasPrefix(r.URL, "https:") }
	if slices.ContainsFunc(remotes, needsRoots) {
		_, _ = x509.SystemCertPool() // stays in memory; a handshake reports that it is missing
	}

	syscall.Umask(0o022)
	if err := furnishRoot(); err != nil {
		return err
	}
	if err := syscall.Chroot("."); err != nil {
		return fmt.Errorf("chroot: %w", err)
	}
	return unprivileged.Become(unprivileged.Git)
}

func furnishRoot() error {
	for _, dir := range []string{"/", "/dev", resolverDir} {
		if err := os.MkdirAll("."+dir, 0o755); err != nil {
			return err
		}
		if err := os.Chown("."+dir, unprivileged.Git, unprivileged.Git); err != nil {
			return err
		}
	}

	for _, name := range []string{os.DevNull, resolverDir + "/resolv.conf", resolverDir + "/hosts"} {
		data, err := os.ReadFile(name)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := os.WriteFile("."+name, data, 0o444); err != nil {
			return err
		}
	}
	return nil
}

const resolverDir = "/etc"

// DropResolver removes the last that a confined process has of its host: the resolver's files and the environment.
func DropResolver() error {
	if os.Geteuid() != unprivileged.Git {
		return errors.New("the process is not confined")
	}

	os.Clearenv()
	return os.RemoveAll(resolverDir)
}
