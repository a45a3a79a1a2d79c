package operation

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/check"
)

// A removal keeps a stack's data, which may need a key, as a database needs its password. A deploy works without the
// file of a deployed secret, so the swarm may have the only copy. A removal therefore keeps the secrets whose files its
// caller does not have, and those that were rotated, with their earlier versions. Variables that are not stored exist
// only in the services' specs, and cannot be kept.

// findNeededSecrets returns why a secret stays, by its ID. It also reports the variables that would be lost.
func (p *planner) findNeededSecrets() map[string]string {
	if p.request.Removal.DeletesVolumes {
		return nil
	}

	reasons := map[string]string{}
	secrets, generated := listOfStack[*cluster.Secret](p.Snap, p.Stack), p.Snap.VariablesForDeploy(p.Stack).Secrets
	if p.needsKeys() {
		p.findLostVariables()
		for _, s := range secrets {
			_, isGenerated := generated[s.Spec.Name]
			switch folder := p.request.Removal.Folder; {
			case isGenerated, s.VersionOf != "":
			case folder == nil:
				reasons[s.ID] = "Shoal may have its only copy"
			case slices.Contains(folder.MissingSecrets, s.Spec.Name):
				reasons[s.ID] = "its file is not here"
			}
		}
	}

	// Docker has no rotation that a script could rely on, so these stay in either mode.
	if p.mayHaveData() {
		for _, s := range secrets {
			if reason := p.describeRotation(s, secrets); reason != "" {
				reasons[s.ID] = reason
			}
		}
	}
	return reasons
}

// describeRotation returns why a rotation keeps a version of a secret, or "". A rotation does not change the key with
// which the data is encrypted, so the earlier versions stay too.
func (p *planner) describeRotation(s *cluster.Secret, all []*cluster.Secret) string {
	var rotated *cluster.Secret // the last version that a rotation has made
	versions := 0
	for _, v := range all {
		if !v.MatchesName(s.BaseName(s.Spec.Name), v.Spec.Name) {
			continue
		}

		versions++
		isRotated := v.Lineage.MadeBy == cluster.MadeByRotate
		if isRotated && (rotated == nil || v.VersionNumber() > rotated.VersionNumber()) {
			rotated = v
		}
	}

	// The swarm keeps a generated value by itself, but earlier versions last only as long as their secret.
	_, isGenerated := p.Snap.VariablesForDeploy(p.Stack).Secrets[s.Spec.Name]
	switch {
	case rotated == nil:
		return ""
	case rotated != s:
		return "a rotation has replaced it"
	case versions > 1 || !isGenerated:
		return "it was rotated"
	}
	return ""
}

// needsKeys reports whether the stack leaves data whose keys its caller must be able to supply again.
func (p *planner) needsKeys() bool {
	options := p.request.Removal
	if len(p.Revisions) == 0 {
		// An earlier removal may have kept the secrets. But each one deletes the networks, so a stack that has one has
		// only lost its services.
		hasNetworks := len(listOfStack[*cluster.Network](p.Snap, p.Stack)) > 0
		return len(p.graph.services) == 0 && (options.Folder != nil || !hasNetworks)
	}

	// With Swarm's meaning, secrets end with their stack. Only a file that is plainly missing is a reason to differ.
	latest := p.Revisions[0]
	return latest.IsDamaged || slices.ContainsFunc(latest.listSpecs(), func(spec swarm.ServiceSpec) bool {
		return writesData(spec) && (!options.IsStackRm || options.Folder != nil || cluster.IsComposeMode(spec.Labels))
	})
}

// mayHaveData reports whether a service keeps data, or did so in the latest revision. Docker's client leaves no
// revision, and `compose rm` no service. Without either, an earlier removal may have left the secrets for the data.
func (p *planner) mayHaveData() bool {
	if slices.ContainsFunc(p.graph.services, func(s *cluster.Service) bool { return writesData(s.Spec) }) {
		return true
	}
	if len(p.Revisions) == 0 {
		return len(p.graph.services) == 0
	}
	return slices.ContainsFunc(p.Revisions[0].listSpecs(), writesData)
}

func (r Revision) listSpecs() []swarm.ServiceSpec {
	return slices.Collect(maps.Values(r.Content.Services))
}

func writesData(spec swarm.ServiceSpec) bool {
	c := spec.TaskTemplate.ContainerSpec
	return c != nil && slices.ContainsFunc(c.Mounts, keepsData)
}

// keepsData reports whether a mount is a named volume or a host's folder to which a service can write.
func keepsData(m mount.Mount) bool {
	return !m.ReadOnly && m.Source != "" && (m.Type == mount.TypeVolume || m.Type == mount.TypeBind)
}

// findLostVariables reports the values of the latest revision that neither the swarm nor the caller has.
func (p *planner) findLostVariables() {
	if len(p.Revisions) == 0 {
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
