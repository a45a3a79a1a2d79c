package swarm

import (
	"bytes"
	"context"
	"encoding/json"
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

func (e quotingEngine) ImportFiles(ctx context.Context, r io.Reader, owner, _ string) (string, error) {
	archive, err := io.ReadAll(r)
	if err != nil {
		return "", err
	}
	return e.team.world.importFiles(ctx, e.Engine, archive, owner)
}

// markingBuilder builds an image of a build's arguments and bases, and notes each image that has the input in it.
type markingBuilder struct {
	appBuilder
	team *team
}

func (b markingBuilder) Build(ctx context.Context, _ io.Reader, o engine.BuildOptions, _ io.Writer) (string, error) {
	if _, err := o.Capped.Context.List(); err != nil {
		return "", err
	}

	content, _ := json.Marshal([]any{o.Args, o.Capped.Contexts}) // it is plain data
	isMarked := bytes.Contains(content, []byte(b.team.input.marker))
	for _, base := range o.Capped.Contexts {
		_, isBaseMarked := b.team.marked.Load(base)
		isMarked = isMarked || isBaseMarked
	}

	id, err := b.host.images.addBuiltImage(ctx, bytes.NewReader(content), o.Capped.Owner)
	if isMarked {
		b.team.marked.Store(id, true)
	}
	return id, err
}
