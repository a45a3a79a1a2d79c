package fake

import (
	"context"
	"maps"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/dockerfile"
	"shoal.dev/shoal/internal/engine/ledger"
)

// committedImage is an image created from a container.
type committedImage struct {
	files  fileTree
	config *container.Config
	layers []string
	author string
}

// Commit implements engine.Committer.
func (e *Engine) Commit(_ context.Context, name string, o engine.CommitOptions) (string, error) {
	c, t, err := e.findFile(name, "/")
	if err != nil {
		return "", err
	}

	from := o.Config
	if from == nil {
		from = c.Config
	}

	cfg, err := dockerfile.Apply(from, o.Changes)
	if err != nil {
		return "", err
	}

	cfg, err = ledger.MergeConfig(cfg, c.Config)
	if err != nil {
		return "", err
	}

	id := "sha256:" + newID()

	e.mu.Lock()
	m := &committedImage{
		files:  maps.Clone(t),
		config: cfg,
		author: o.Author,
		layers: e.imageLayers(c.ImageID),
	}
	if e.trees[c.ID] != nil {
		m.layers = append(m.layers, fakeDigest("layer of "+id))
	}

	e.committed[id] = m
	meta := e.metaFor(id)
	meta.config = *cfg
	meta.created = time.Now()
	meta.comment = o.Comment
	image := ledger.DanglingPrefix + id
	if o.Ref != nil {
		image = o.Ref.String()
	}

	e.setImageName(image, id)
	e.mu.Unlock()

	e.ledger.ReportCommit(c, id, o)
	return id, nil
}

// imageLayers returns synthetic layer digests for an image. e.mu must be held.
func (e *Engine) imageLayers(id string) []string {
	if m := e.committed[id]; m != nil {
		return append([]string{}, m.layers...)
	}
	return []string{fakeDigest("layer of " + id)}
}

// imageConfig returns the config that containers inherit from an image.
func (e *Engine) imageConfig(id string) *container.Config {
	e.mu.Lock()
	defer e.mu.Unlock()
	if m := e.committed[id]; m != nil {
		return m.config
	}
	return &container.Config{Cmd: []string{"sleep"}}
}
