package apitest

import (
	"context"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

// lazyControl holds a real Control on an in-memory store, which serves secrets and configs.
type lazyControl struct {
	once    sync.Once
	control *control.Control
}

// secretsBackend returns the Control for secrets and configs, or an error if the node is not a manager.
func (f *Swarm) secretsBackend() (*control.Control, error) {
	if err := f.checkManager(); err != nil {
		return nil, err
	}

	f.backend.once.Do(func() {
		s := store.New()
		store.NewLocal(s)
		// Create the Swarm record, so that the store counts as initialized.
		_, err := s.Update(context.Background(), func(tx *store.Tx) error {
			tx.Write(store.Create(&cluster.Swarm{}))
			return nil
		})
		if err != nil {
			panic(err) // a store without Raft cannot fail
		}

		f.backend.control = control.New(nil)
		f.backend.control.Activate(&control.Manager{
			NodeID:      "node1id",
			Store:       s,
			ReadBarrier: func(context.Context) error { return nil },
			Leader:      func() string { return "node1id" },
		})
	})
	return f.backend.control, nil
}

func (f *Swarm) Secrets(ctx context.Context, filters map[string][]string) ([]swarm.Secret, error) {
	c, err := f.secretsBackend()
	if err != nil {
		return nil, err
	}
	return c.Secrets(ctx, filters)
}

func (f *Swarm) Secret(ctx context.Context, id string) (*swarm.Secret, error) {
	c, err := f.secretsBackend()
	if err != nil {
		return nil, err
	}
	return c.Secret(ctx, id)
}

func (f *Swarm) CreateSecret(ctx context.Context, spec swarm.SecretSpec) (string, error) {
	c, err := f.secretsBackend()
	if err != nil {
		return "", err
	}
	return c.CreateSecret(ctx, spec)
}

func (f *Swarm) UpdateSecret(ctx context.Context, id string, version uint64, spec swarm.SecretSpec) error {
	c, err := f.secretsBackend()
	if err != nil {
		return err
	}
	return c.UpdateSecret(ctx, id, version, spec)
}

func (f *Swarm) RemoveSecret(ctx context.Context, id string) error {
	c, err := f.secretsBackend()
	if err != nil {
		return err
	}
	return c.RemoveSecret(ctx, id)
}

func (f *Swarm) Configs(ctx context.Context, filters map[string][]string) ([]swarm.Config, error) {
	c, err := f.secretsBackend()
	if err != nil {
		return nil, err
	}
	return c.Configs(ctx, filters)
}

func (f *Swarm) Config(ctx context.Context, id string) (*swarm.Config, error) {
	c, err := f.secretsBackend()
	if err != nil {
		return nil, err
	}
	return c.Config(ctx, id)
}

func (f *Swarm) CreateConfig(ctx context.Context, spec swarm.ConfigSpec) (string, error) {
	c, err := f.secretsBackend()
	if err != nil {
		return "", err
	}
	return c.CreateConfig(ctx, spec)
}

func (f *Swarm) UpdateConfig(ctx context.Context, id string, version uint64, spec swarm.ConfigSpec) error {
	c, err := f.secretsBackend()
	if err != nil {
		return err
	}
	return c.UpdateConfig(ctx, id, version, spec)
}

func (f *Swarm) RemoveConfig(ctx context.Context, id string) error {
	c, err := f.secretsBackend()
	if err != nil {
		return err
	}
	return c.RemoveConfig(ctx, id)
}

func (f *Swarm) RotateSecret(ctx context.Context, id string, data []byte) (*shoalapi.Rotation, error) {
	c, err := f.secretsBackend()
	if err != nil {
		return nil, err
	}
	return c.RotateSecret(ctx, id, data)
}

func (f *Swarm) SecretVersions(ctx context.Context, id string) ([]shoalapi.FileVersion, error) {
	c, err := f.secretsBackend()
	if err != nil {
		return nil, err
	}
	return c.SecretVersions(ctx, id)
}

func (f *Swarm) RotateConfig(ctx context.Context, id string, data []byte) (*shoalapi.Rotation, error) {
	c, err := f.secretsBackend()
	if err != nil {
		return nil, err
	}
	return c.RotateConfig(ctx, id, data)
}

func (f *Swarm) ConfigVersions(ctx context.Context, id string) ([]shoalapi.FileVersion, error) {
	c, err := f.secretsBackend()
	if err != nil {
		return nil, err
	}
	return c.ConfigVersions(ctx, id)
}
