package ocispec

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/contrib/apparmor"
	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine/ledger"
)

const (
	// denyCryptoSockets closes AF_ALG, through which a container could write to the host's files (CVE-2026-31431). The
	// seccomp profile does too, but cannot see the arguments of socketcall(2), which 32-bit programs use.
	denyCryptoSockets = "deny network alg,"

	loadedProfilesFile = "/sys/kernel/security/apparmor/profiles"
	parserTimeout      = time.Minute
)

// loadingProfile keeps the containers that start together after a boot from each compiling the profile.
var loadingProfile sync.Mutex

// LoadDefaultAppArmor loads the default AppArmor profile and returns its name, or "" if the host has no AppArmor.
func (host *Host) LoadDefaultAppArmor() (string, error) {
	if !host.apparmor {
		return "", nil
	}

	return host.profile, loadAppArmor(host.profile)
}

// RefreshAppArmor replaces the default profile if the kernel has it, since an older version may have loaded it. Running
// containers get the new rules at once.
func (host *Host) RefreshAppArmor() error {
	if !host.apparmor || !isAppArmorLoaded(host.profile) {
		return nil
	}

	return replaceAppArmor(host.profile)
}

// loadAppArmor loads the default profile unless the kernel has it. It checks every time, because an upgrade of the
// host's profiles may unload it.
func loadAppArmor(name string) error {
	loadingProfile.Lock()
	defer loadingProfile.Unlock()

	if isAppArmorLoaded(name) {
		return nil
	}

	if err := replaceAppArmor(name); err != nil {
		return ledger.Errorf(errdefs.ErrInternal,
			"AppArmor enabled on system but the %s profile could not be loaded: %s", name, err)
	}
	return nil
}

func isAppArmorLoaded(name string) bool {
	list, _ := os.ReadFile(loadedProfilesFile) // on failure the parser runs, and reports the cause
	return strings.Contains("\n"+string(list), "\n"+name+" (")
}

func replaceAppArmor(name string) error {
	profile, err := generateAppArmor(name)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(context.Background(), parserTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "apparmor_parser", "--replace", "--skip-cache")
	cmd.Stdin = strings.NewReader(profile)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("apparmor_parser: %w: %s", err, bytes.TrimSpace(out))
	}
	return nil
}

// generateAppArmor returns containerd's copy of Docker's profile, with the rule that it lacks. That copy asks for ABI
// 3.0 where the host has it; under a later one, its rule "network" would not allow Unix sockets.
func generateAppArmor(name string) (string, error) {
	profile, err := apparmor.DumpDefaultProfile(name)
	if err != nil {
		return "", err
	}

	rules := strings.TrimSuffix(strings.TrimSpace(profile), "}")
	return rules + "  " + denyCryptoSockets + "\n}\n", nil
}
