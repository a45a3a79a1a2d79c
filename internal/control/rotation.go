package control

import (
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/pki"
)

// rotateAuthority starts, replaces or cancels a root CA rotation if the new settings in s request it. It clears the
// signing certificate and key in s, since they are a one-time request and the key is secret. now is swarm time.
func rotateAuthority(tx *store.Tx, old, s *cluster.Swarm, now time.Time) error {
	ca := &s.Spec.CAConfig
	cert, key := ca.SigningCACert, ca.SigningCAKey
	ca.SigningCACert = ""
	ca.SigningCAKey = ""
	forced := ca.ForceRotate != old.Spec.CAConfig.ForceRotate
	if cert == "" && key == "" && !forced {
		return nil
	}

	oldCA, ok := store.Get[*cluster.Authority](tx.Snapshot, cluster.SingletonID)
	if !ok {
		return errdefs.ErrUnavailable.WithMessage("this manager has not received the swarm's state yet: try again")
	}

	a := oldCA.Clone().(*cluster.Authority)
	var err error
	if cert == "" && key == "" {
		a.Next, err = pki.NewNextRoot(oldCA, time.Now())
	} else {
		a.Next, err = pki.ImportNextRoot(oldCA, []byte(cert), []byte(key), time.Now())
	}
	if err != nil {
		return invalidArgument("%s", err)
	}

	if a.Next != nil {
		a.Next.Began = now
	}

	info, err := pki.TLSInfo(a)
	if err != nil {
		return err
	}

	s.TLSInfo = info
	s.RootRotationInProgress = a.Next != nil
	tx.Write(store.PutSpec(a))
	return nil
}

// checkInitialAuthority rejects CA options that are valid only for an existing swarm.
func checkInitialAuthority(c swarm.CAConfig) error {
	if c.SigningCACert != "" || c.SigningCAKey != "" || c.ForceRotate > 0 {
		return errdefs.ErrNotImplemented.WithMessage(
			"a new swarm generates its own root CA: " +
				"replace it with \"docker swarm ca --rotate --ca-cert FILE --ca-key FILE\"")
	}
	return nil
}
