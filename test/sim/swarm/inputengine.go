package swarm

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/node"
)

// quotingEngine has a registry with the tag app:latest. It refuses a container with QUOTES=true, and quotes its values.
type quotingEngine struct {
	node.Engine
	team *team
}

func (e quotingEngine) Distribution(
	ctx context.Context,
	ref string,
	auth *registry.AuthConfig,
) (*registry.DistributionInspect, error) {
	if strings.HasSuffix(ref, "app:latest") {
		ref = fmt.Sprintf("app@sha256:%064d", e.team.digest.Load())
	}
	return e.Engine.Distribution(ctx, ref, auth)
}

func (e quotingEngine) Resolve(ctx context.Context, ref string, auth *registry.AuthConfig) (digest.Digest, error) {
	found, err := e.Distribution(ctx, ref, auth)
	if err != nil {
		return "", err
	}
	return found.Descriptor.Digest, nil
}

func (e quotingEngine) Create(ctx context.Context, s engine.Spec) (string, []string, error) {
	if slices.Contains(s.Config.Env, "QUOTES=true") {
		return "", nil, fmt.Errorf("cannot use %s and %s", s.Config.Env, s.Files[0].Data)
	}
	return e.Engine.Create(ctx, s)
}

func (e quotingEngine) ImportFiles(ctx context.Context, r io.Reader, owner string) (string, error) {
	archive, err := io.ReadAll(r)
	if err != nil {
		return "", err
	}
	return e.team.world.importFiles(ctx, e.Engine, archive, owner)
}
