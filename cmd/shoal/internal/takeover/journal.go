package takeover

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/cluster"
)

const (
	// configPrefix begins the name of a group's config.
	configPrefix = "shoal-takeover-"
	// maxUnitName is how much of a unit's name fits into that.
	maxUnitName = 40
	// maxGroupSize limits a group's JSON, in bytes.
	maxGroupSize = 64 << 20
)

// step is a part of a move. The package's comment describes them.
type step string

// The steps that are stored.
const (
	stepStopping step = "stopping"
	stepStarting step = "starting"
	stepDone     step = "done"
)

// progress is how far a group has come.
type progress struct {
	To   fleet.Side
	Step step
	// Discards means that each side keeps its own data, because of --discard-changes.
	Discards bool
}

// String returns the label's value, such as "Shoal/starting".
func (p progress) String() string {
	if p.Discards {
		return fmt.Sprintf("%s/%s/discarding", p.To, p.Step)
	}

	return fmt.Sprintf("%s/%s", p.To, p.Step)
}

func parseProgress(label string) (progress, bool) {
	for _, to := range []fleet.Side{fleet.Docker, fleet.Shoal} {
		for _, s := range []step{stepStopping, stepStarting, stepDone} {
			if p := (progress{to, s, strings.HasSuffix(label, "/discarding")}); p.String() == label {
				return p, true
			}
		}
	}

	return progress{}, false
}

// journal stores groups, so that they outlive the process that moves them. Its methods are safe to repeat.
type journal interface {
	list(ctx context.Context) ([]*group, error)
	// advance stores a group's next progress, and with the first the group itself. It fails if somebody else has
	// advanced the group.
	advance(ctx context.Context, g *group, next progress) error
	remove(ctx context.Context, g *group) error
}

// configJournal keeps each group in a config of Shoal's, as JSON in gzip.
type configJournal struct{ api client.APIClient }

func configName(g *group) string {
	sum := sha256.New()
	for _, m := range g.Members {
		fmt.Fprintln(sum, m.key())
	}

	name := g.units()[0].Name
	return fmt.Sprintf("%s%s-%x", configPrefix, name[:min(len(name), maxUnitName)], sum.Sum(nil)[:3])
}

func (j configJournal) list(ctx context.Context) ([]*group, error) {
	filters := client.Filters{}.Add("label", cluster.LabelTakeover)
	configs, err := j.api.ConfigList(ctx, client.ConfigListOptions{Filters: filters})
	if err != nil {
		return nil, err
	}

	slices.SortFunc(configs.Items, func(a, b swarm.Config) int { return a.CreatedAt.Compare(b.CreatedAt) })
	var groups []*group
	for _, c := range configs.Items {
		inspected, err := j.api.ConfigInspect(ctx, c.ID, client.ConfigInspectOptions{})
		if err != nil {
			return nil, err
		}

		g, ok := decodeGroup(inspected.Config.Spec.Data, inspected.Config.Spec.Labels[cluster.LabelTakeover])
		if !ok || configName(g) != c.Spec.Name {
			return nil, fmt.Errorf("config %s has the label %s, but is no takeover that this version can read: "+
				"upgrade Shoal, or remove the config", c.Spec.Name, cluster.LabelTakeover)
		}

		groups = append(groups, g)
	}

	return groups, nil
}

func encodeGroup(g *group) ([]byte, error) {
	var data bytes.Buffer
	w := gzip.NewWriter(&data)
	if err := json.NewEncoder(w).Encode(g); err != nil {
		return nil, err
	}

	err := w.Close()
	return data.Bytes(), err
}

func decodeGroup(data []byte, label string) (g *group, ok bool) {
	r, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil, false
	}

	g = &group{}
	err = json.NewDecoder(io.LimitReader(r, maxGroupSize)).Decode(g)
	g.progress, ok = parseProgress(label)
	return g, ok && err == nil && len(g.Members) > 0 && !slices.Contains(g.Members, nil)
}

func (j configJournal) advance(ctx context.Context, g *group, next progress) error {
	name, labels := configName(g), map[string]string{cluster.LabelTakeover: next.String()}
	stored, err := j.api.ConfigInspect(ctx, name, client.ConfigInspectOptions{})
	if errdefs.IsNotFound(err) && !g.isStored() {
		data, err := encodeGroup(g)
		if err != nil {
			return err
		}

		spec := swarm.ConfigSpec{Annotations: swarm.Annotations{Name: name, Labels: labels}, Data: data}
		_, err = j.api.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: spec})
		return err
	} else if err != nil {
		return err
	}

	c := stored.Config
	if found := c.Spec.Labels[cluster.LabelTakeover]; found != g.progress.String() && found != next.String() {
		return fmt.Errorf("another takeover has moved %s on to %s", g, found)
	}

	c.Spec.Labels = labels
	_, err = j.api.ConfigUpdate(ctx, c.ID, client.ConfigUpdateOptions{Version: c.Version, Spec: c.Spec})
	return err
}

func (j configJournal) remove(ctx context.Context, g *group) error {
	if _, err := j.api.ConfigRemove(ctx, configName(g), client.ConfigRemoveOptions{}); !errdefs.IsNotFound(err) {
		return err
	}

	return nil
}
