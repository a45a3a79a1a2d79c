package machines

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/encrypt"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func (u *upRun) addEncryptFlag(f *pflag.FlagSet) {
	f.BoolFunc(encrypt.Flag, encrypt.NewSwarmUsage, func(value string) error {
		on, err := strconv.ParseBool(value)
		u.encrypt = &on
		return err
	})
}

// newSwarmSpec returns the settings of a swarm that `up` creates. Without the label, the founder's address decides.
func (u *upRun) newSwarmSpec() (spec swarm.Spec) {
	needsEncryption := func(m *machine) bool {
		a, _ := netip.ParseAddr(m.addr)
		return cluster.IsPublic(a) || m.seemsBehindNAT
	}

	switch {
	case u.encrypt != nil:
		spec.Labels = map[string]string{cluster.LabelEncrypt: strconv.FormatBool(*u.encrypt)}
	case slices.ContainsFunc(u.machines, needsEncryption):
		spec.Labels = map[string]string{cluster.LabelEncrypt: "true"}
	}
	return spec
}

// settleEncryption reports a new swarm's encryption, and warns of plain text in an existing one. A machine's address
// is known only after it has joined, so a new swarm may have to be switched here.
func (u *upRun) settleEncryption(ctx context.Context) error {
	manager := managerCli{u.cli, u.swarm.api}
	isAsked := u.encrypt != nil && *u.encrypt
	e, err := encrypt.Describe(ctx, manager)
	switch {
	case isAsked && (err != nil || !isEncrypted(e)):
		return encrypt.Switch(ctx, manager)
	case err != nil:
		return err
	case u.created && e.Encrypts:
		encrypt.Announce(u.cli.Out(), e)
	case u.created && u.encrypt == nil && len(e.Public)+len(e.BehindNAT) > 0:
		reason := "Some addresses are public."
		if len(e.BehindNAT) > 0 {
			reason = "Some machines are behind NAT."
		}

		fmt.Fprintln(u.cli.Out(), reason)
		if err := encrypt.Switch(ctx, manager); err != nil {
			return fmt.Errorf("%w\nthe swarm is not encrypted until you run the command with --encrypt", err)
		}
	case !u.created:
		for _, warning := range e.Warnings() {
			encrypt.Warn(u.cli, warning)
		}
		if u.encrypt != nil && !isAsked && e.Encrypts {
			encrypt.Warn(u.cli, "--encrypt=false is unused: the swarm exists, and is encrypted")
		}
	}

	return nil
}

// isEncrypted reports whether a swarm needs no switch: every network is encrypted, and every node has confirmed it.
func isEncrypted(e *shoalapi.SwarmEncryption) bool {
	return e.Encrypts && len(e.Plain) == 0 && e.Step == 0 && len(e.Failures) == 0
}

// previewEncryption tells in a dry run what would be encrypted.
func (u *upRun) previewEncryption() {
	isOn := u.newSwarmSpec().Labels[cluster.LabelEncrypt] == "true"
	switch {
	case u.encrypt != nil && isOn, u.swarm == nil && isOn:
		fmt.Fprintln(u.cli.Out(), "Traffic between nodes would be encrypted.")
	case u.swarm == nil && u.encrypt == nil && slices.ContainsFunc(u.machines, (*machine).mayBePublic):
		fmt.Fprintln(u.cli.Out(), "Traffic between nodes would be encrypted if they use their public addresses.")
	}
}

func (m *machine) mayBePublic() bool { return cluster.IsPublic(m.sshAddr) }
