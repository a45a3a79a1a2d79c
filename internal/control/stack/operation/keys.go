package operation

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack/check"
)

// A removal keeps a stack's data, which may need a key. [control.KeptFor] says which secrets stay for it. Variables
// that are not stored exist only in the services' specs, and cannot be kept.

// planSecretRemoval removes a secret, or marks it as kept. One that goes with the volumes is marked too, because their
// deletion may fail.
func (p *planner) planSecretRemoval(s *cluster.Secret, keptFor string) (steps []cluster.OperationStep) {
	removal := newRemoval(cluster.KindSecret, s.Spec.Name, s.ID)
	if keptFor != "" && keptFor != s.Spec.Labels[cluster.LabelKept] {
		keep := removal
		keep.Action, keep.KeptFor = cluster.OperationKeep, keptFor
		steps = append(steps, keep)
	}
	if keptFor == "" || p.deletesAllData() {
		return append(steps, removal)
	}

	if s.VersionOf == "" { // earlier versions go with it
		until := "until the stack's volumes are deleted: their"
		if keptFor == cluster.KeptForOtherData {
			until = "until you delete it: the stack's"
		}
		p.find(check.KeptObject, shoalapi.Remedy{Action: shoalapi.ActionRemoveSecret, Targets: []string{s.Spec.Name}},
			"Keeping secret %s %s data may need it.", s.Spec.Name, until)
	}
	return steps
}

// listSpecs returns the specs of the services and of the latest revision. Docker's client leaves no revision, and
// `compose rm` no service.
func (p *planner) listSpecs() (specs []swarm.ServiceSpec) {
	for _, s := range p.graph.services {
		specs = append(specs, s.Spec)
	}
	if len(p.Revisions) > 0 {
		specs = append(specs, p.Revisions[0].listSpecs()...)
	}
	return specs
}

// needsVariables reports whether the stack leaves data whose variables its caller must be able to supply again.
func (p *planner) needsVariables() bool {
	options := p.request.Removal
	if len(p.Revisions) == 0 || p.deletesAllData() {
		return false
	}

	// With Swarm's meaning, variables end with their stack. Only a file that is plainly missing is a reason to differ.
	latest := p.Revisions[0]
	return latest.IsDamaged || slices.ContainsFunc(latest.listSpecs(), func(spec swarm.ServiceSpec) bool {
		return writesData(spec) && (!options.IsStackRm || options.Folder != nil || cluster.IsComposeMode(spec.Labels))
	})
}

func (r Revision) listSpecs() []swarm.ServiceSpec {
	return slices.Collect(maps.Values(r.Content.Services))
}

func writesData(spec swarm.ServiceSpec) bool {
	c := spec.TaskTemplate.ContainerSpec
	return c != nil && slices.ContainsFunc(c.Mounts, cluster.HoldsData)
}

// findLostVariables reports the values of the latest revision that neither the swarm nor the caller has.
func (p *planner) findLostVariables() {
	if !p.needsVariables() {
		return
	}

	var lost []string
	if latest := p.Revisions[0]; latest.IsDamaged { // that must not make the removal impossible
		lost = append(lost, fmt.Sprintf("perhaps those of revision %d, which cannot be read", latest.Number))
	} else if latest.Content.Variables != nil {
		for _, file := range p.listMissingEnvFiles(latest.Content.Variables) {
			lost = append(lost, "the variables of "+file)
		}
	}
	if len(lost) == 0 {
		return
	}

	code, remedy := check.UnstoredVariables, shoalapi.Remedy{}
	if p.request.Removal.Folder != nil {
		code = check.MissingVariables
		remedy = shoalapi.Remedy{Text: "Restore the files, if need be from a running container.", Allow: shoalapi.AllowSecrets}
	}
	p.find(code, remedy, "removing stack %s deletes values whose files are not here:\n  %s\n"+
		"Its volumes stay, and their data may need these values.", p.Stack, strings.Join(lost, "\n  "))
}

// listMissingEnvFiles returns the files that have given a revision values which the swarm does not store, and that the
// caller does not have.
func (p *planner) listMissingEnvFiles(use *cluster.VariableUse) (files []string) {
	stored, folder := p.Snap.VariablesForDeploy(p.Stack), p.request.Removal.Folder
	for _, id := range use.Local {
		if _, isStored := stored.Find(id); isStored {
			continue
		}

		if slices.Contains(use.EnvFiles, id.File) {
			files = append(files, id.File)
		}
		isInShell := folder != nil && slices.Contains(folder.ShellVariables, id.Name)
		if id.File == cluster.DotEnv && !isInShell {
			files = append(files, p.EnvFiles...)
		}
	}

	slices.Sort(files)
	return slices.DeleteFunc(slices.Compact(files), func(file string) bool {
		return folder != nil && !slices.Contains(folder.MissingEnvFiles, file)
	})
}
