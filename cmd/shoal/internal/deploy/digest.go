package deploy

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/build"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
)

// Digest returns a hash of all that the files give the stack. Builds count by their sources, so it needs none to
// run, and does not depend on the images that the swarm has at the time.
//
// Two more words follow: a hash that does not depend on the stored variables, and the version of these.
// By them the leader tells a changed commit from a changed variable.
func (p Project) Digest(ctx context.Context) (string, error) {
	s := p.stack
	parts := []any{s.Secrets, s.Configs}
	if p.opts.preview().ID != "" { // one that has begun anew has nothing of the last commit
		parts = append(parts, p.opts.preview().Mark)
	}
	for _, c := range p.files.choices {
		parts = append(parts, c.Bind.Service, c.Bind.Target, c.Hash())
	}

	if slices.ContainsFunc(s.Builds(), func(b *compose.Build) bool { return !b.IsIgnored }) {
		plan, err := build.Prepare(ctx, p.cli, build.Options{Stack: s, Deployed: p.before.Services})
		if err != nil {
			return "", err
		}
		for _, job := range plan.Jobs {
			parts = append(parts, job.Services, job.Source)
		}
	}

	specs := []any{s.Services, s.Networks, slices.Sorted(slices.Values(s.ExternalNetworks))}
	ofSpecs, err := hashJSON(slices.Concat(specs, parts))
	if err != nil {
		return "", err
	}

	given, referenced := s.Files()
	use := s.VariableUse(true)
	ofFiles, err := hashJSON(append(parts, given, referenced, use.Committed, use.CommitID))
	return fmt.Sprintf("%s %s %d", ofSpecs, ofFiles, p.opts.Compose.Stored.Number), err
}

func hashJSON(value any) (string, error) {
	hash := sha256.New()
	err := json.NewEncoder(hash).Encode(value)
	return fmt.Sprintf("sha256:%x", hash.Sum(nil)), err
}
