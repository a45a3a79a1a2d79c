package control

import (
	"context"
	"reflect"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/pki"
)

// Swarm returns the swarm with its join tokens.
func (c *Control) Swarm(ctx context.Context) (*swarm.Swarm, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	s := snap.Swarm()
	if s == nil {
		return nil, errdefs.ErrUnavailable.WithMessage("this manager has not received the swarm's state yet: try again")
	}

	return inspectSwarm(s), nil
}

// RotateFlags selects the tokens and keys that a swarm update replaces.
type RotateFlags struct {
	WorkerToken      bool
	ManagerToken     bool
	ManagerUnlockKey bool
}

// UpdateSwarm replaces the swarm's settings if version is current, and rotates the selected tokens and keys.
func (c *Control) UpdateSwarm(ctx context.Context, version uint64, spec swarm.Spec, rotate RotateFlags) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}
	if err := checkSwarmSettings(spec); err != nil {
		return err
	}

	if err := m.checkFloatingAddresses(spec); err != nil {
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		old := tx.Swarm()
		if old == nil || old.Version.Index != version {
			return errOutOfSequence()
		}
		if err := checkDataLabel(spec.Labels); err != nil {
			return err
		}

		if !reflect.DeepEqual(spec.TaskDefaults, old.Spec.TaskDefaults) { // stored defaults must not block an update
			if err := checkTaskDefaults(spec.TaskDefaults); err != nil {
				return err
			}
		}

		s := old.Clone().(*cluster.Swarm)
		s.RecordCertExpiry(spec.CAConfig.NodeCertExpiry)
		s.Spec = spec
		SetSwarmDefaults(&s.Spec)

		if err := updateEncryption(tx, old, s); err != nil {
			return err
		}

		if rotate.WorkerToken {
			s.JoinTokens.Worker = pki.NewToken([]byte(s.TLSInfo.TrustRoot))
		}

		if rotate.ManagerToken {
			s.JoinTokens.Manager = pki.NewToken([]byte(s.TLSInfo.TrustRoot))
		}

		if err := updateAuthority(tx, old, s, rotate, m.Store.Now()); err != nil {
			return err
		}

		tx.Write(store.PutBoth(s))
		setUnlockKey(tx, spec.EncryptionConfig.AutoLockManagers, rotate.ManagerUnlockKey)
		return nil
	})
}

func checkSwarmSettings(spec swarm.Spec) error {
	switch {
	case spec.Name != "" && spec.Name != "default":
		return invalidArgument(`swarm spec must be named "default"`)
	case len(spec.CAConfig.ExternalCAs) > 0:
		return errdefs.ErrNotImplemented.WithMessage(
			"external certificate authorities (--external-ca) are not implemented by Shoal: " +
				"it signs its own certificates")
	case spec.CAConfig.NodeCertExpiry != 0 && spec.CAConfig.NodeCertExpiry < pki.MinValidity:
		return invalidArgument("minimum certificate expiry time is: %s", pki.MinValidity)
	}

	if _, err := cluster.ParseTaskLimit(spec.Labels); err != nil {
		return err
	}

	return checkHeartbeat(spec.Dispatcher.HeartbeatPeriod)
}

// CheckInitialSwarmSpec validates the settings of a new swarm.
func CheckInitialSwarmSpec(spec swarm.Spec) error {
	if addrs, err := cluster.ParseFloatingAddresses(spec.Labels); err != nil || len(addrs) > 0 {
		return invalidArgument("a new swarm cannot have a floating address: set it with 'swarm update' afterwards")
	}
	if _, _, err := parseEncryptLabel(spec.Labels); err != nil {
		return err
	}
	if err := checkInitialAuthority(spec.CAConfig); err != nil {
		return err
	}
	if err := checkTaskDefaults(spec.TaskDefaults); err != nil {
		return err
	}

	return checkSwarmSettings(spec)
}
