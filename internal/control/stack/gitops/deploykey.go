package gitops

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"encoding/pem"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
)

// nameDeployKey returns the name of the secret with a stack's deploy key.
func nameDeployKey(stack string) string {
	const maxSecretName = 64
	if name := stack + "_git_deploy_key"; len(name) <= maxSecretName {
		return name
	}
	return stack + "_dk"
}

// EnsureDeployKey returns the public half of a stack's deploy key, and creates the key if there is none.
func (c *Controller) EnsureDeployKey(ctx context.Context, stack string) (*shoalapi.DeployKey, error) {
	if err := roles.Require(ctx, roles.Deploy, stack); err != nil {
		return nil, err
	}

	err := c.control.InOneGroup(ctx, func(ctx context.Context, d control.Draft) error {
		return ensureDeployKey(ctx, d, stack)
	})
	if err != nil {
		return nil, err
	}

	// A request that is repeated after a change of leader has not run the function above.
	_, snap, err := c.control.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	return &shoalapi.DeployKey{Secret: nameDeployKey(stack), PublicKey: findDeployKey(snap, stack)}, nil
}

// ensureDeployKey never replaces a key, since a Git host may know it.
func ensureDeployKey(ctx context.Context, d control.Draft, stack string) error {
	if findDeployKey(d.State(), stack) != "" {
		return nil
	}

	_, private, _ := ed25519.GenerateKey(nil)      // the system's randomness does not fail
	der, _ := x509.MarshalPKCS8PrivateKey(private) // it knows this type
	spec := swarm.SecretSpec{Data: pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})}
	spec.Name = nameDeployKey(stack)
	spec.Labels = map[string]string{cluster.LabelStack: stack}

	_, err := d.CreateSecret(ctx, spec)
	if errdefs.IsAlreadyExists(err) {
		return errdefs.ErrAlreadyExists.WithMessage("cannot create a deploy key, because there is another secret " +
			spec.Name + ": remove it, or name your own key with --secret")
	}
	return err
}

// findDeployKey returns the key that the swarm has created for a stack as a line of authorized_keys, or "".
func findDeployKey(snap *store.Snapshot, stack string) string {
	name := nameDeployKey(stack)
	block, _ := pem.Decode([]byte(snap.SecretText(name)))
	if block == nil || !snap.MayFollowWith(name, stack, false) {
		return ""
	}

	parsed, _ := x509.ParsePKCS8PrivateKey(block.Bytes) // nil has not the type below
	private, ok := parsed.(ed25519.PrivateKey)
	if !ok {
		return ""
	}

	// RFC 8709, section 4: two strings, each after its length.
	const algorithm = "ssh-ed25519"
	var wire []byte
	for _, field := range [][]byte{[]byte(algorithm), private.Public().(ed25519.PublicKey)} {
		wire = binary.BigEndian.AppendUint32(wire, uint32(len(field)))
		wire = append(wire, field...)
	}
	return algorithm + " " + base64.StdEncoding.EncodeToString(wire) + " shoal-" + stack
}
