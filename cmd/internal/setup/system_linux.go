package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// packageManager returns the command that installs the packages appended to it, or nil if none is known. It
// removes no package, so a conflict with Docker's fails.
func (m *Machine) packageManager() []string {
	for _, command := range []string{
		"apt-get install -qy --no-remove --no-install-recommends -o DPkg::Lock::Timeout=300",
		"dnf install -y",
		"zypper --non-interactive install",
	} {
		if args := strings.Fields(command); m.hasProgram(args[0]) {
			return args
		}
	}

	return nil
}

// ensureRunc installs the distribution's runc, unless the machine has one.
func (m *Machine) ensureRunc(ctx context.Context) error {
	if m.hasProgram("runc") {
		return nil
	}

	err := m.installPackages(ctx, "runc")
	if err == nil && !m.hasProgram("runc") {
		err = errors.New("the package is installed, but its program is missing")
	}
	if err != nil {
		return fmt.Errorf("cannot install runc; do that by hand\n%w", err)
	}

	return nil
}

func (m *Machine) installPackages(ctx context.Context, names ...string) error {
	command := m.packageManager()
	if command == nil {
		return errors.New("found none of apt-get, dnf and zypper")
	}
	if command[0] == "apt-get" {
		_, _ = m.run(ctx, "apt-get", "update") // one broken source need not prevent the installation
	}

	_, err := m.run(ctx, append(command, names...)...)
	return err
}

// grantAccess creates the socket's group and adds the user who called sudo.
func (m *Machine) grantAccess(ctx context.Context) error {
	cfg, err := m.readConfig()
	if err != nil || cfg.Group == "" {
		return err
	}

	if _, err := m.run(ctx, "getent", "group", "--", cfg.Group); err != nil {
		if _, err := m.run(ctx, "groupadd", "--system", "--", cfg.Group); err != nil {
			return err
		}
	}
	if m.user == "" || m.user == "root" {
		return nil
	}

	groups, err := m.run(ctx, "id", "-Gn", "--", m.user)
	if err != nil || slices.Contains(strings.Fields(groups), cfg.Group) {
		return err
	}

	_, err = m.run(ctx, "gpasswd", "--add", m.user, "--", cfg.Group)
	return err
}

// reloadLabels makes the running daemon read daemon.json, unless it has these labels.
func (m *Machine) reloadLabels(ctx context.Context, labels map[string]string) error {
	info, _ := m.daemonInfo(ctx) // systemctl reports a daemon that is not running
	for key, value := range labels {
		if !slices.Contains(info.Labels, key+"="+value) {
			_, err := m.run(ctx, "systemctl", "reload", "shoal")
			return err
		}
	}

	return nil
}

// startDaemon starts or restarts the unit, according to verb, and waits until the daemon works.
func (m *Machine) startDaemon(ctx context.Context, verb string, r Request) error {
	ctx, cancel := context.WithTimeoutCause(ctx, r.Timeout, fmt.Errorf("not done after %s", r.Timeout))
	defer cancel()

	_, _ = m.run(ctx, "systemctl", "reset-failed", "shoal") // lifts the start limit; fails for a unit not yet loaded
	if _, err := m.run(ctx, "systemctl", verb, "shoal"); err != nil {
		return err
	}

	api, err := client.New(client.WithDialContext(m.DialDaemon))
	if err != nil {
		return err
	}
	defer api.Close()

	err = Poll(ctx, r.Timeout, func(ctx context.Context) error { return checkDaemon(ctx, api, r) })
	if err != nil || !r.AwaitConfirmation {
		return err
	}

	select {
	case <-m.confirmed:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("after %s, the client has not seen the node back in the swarm", r.Timeout)
	}
}

// checkDaemon returns nil if the daemon runs the requested version and reports no trouble with its swarm. It unlocks a
// locked manager if the request has the key.
func checkDaemon(ctx context.Context, api *client.Client, r Request) error {
	result, err := api.Info(ctx, client.InfoOptions{})
	info := result.Info
	switch {
	case err != nil:
		return errors.New("shoald does not respond")
	case info.ServerVersion != r.Version:
		return fmt.Errorf("version %s is running; check ExecStart in: systemctl cat shoal", info.ServerVersion)
	case info.Swarm.LocalNodeState == swarm.LocalNodeStateLocked:
		if r.UnlockKey == "" {
			return nil
		}

		_, err := api.SwarmUnlock(ctx, client.SwarmUnlockOptions{Key: r.UnlockKey})
		return errors.Join(errors.New("the manager is locked"), err) // the next check shows whether it rejoins
	case info.Swarm.Error != "":
		return errors.New(info.Swarm.Error)
	}

	return nil
}

// withJournal appends the end of the daemon's log to err.
func (m *Machine) withJournal(ctx context.Context, since time.Time, err error) error {
	log, _ := m.run(ctx, "journalctl", "--quiet", "--identifier=shoald", "--output=cat",
		fmt.Sprint("--lines=", maxOutputLines), fmt.Sprint("--since=@", since.Unix()))
	if log == "" {
		return err
	}

	return fmt.Errorf("%w\n%s", err, log)
}
