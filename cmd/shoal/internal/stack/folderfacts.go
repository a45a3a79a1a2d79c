package stack

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// The leader decides what a removal keeps. It needs the facts in this file, which only the Compose files and the
// project's folder can give.

// describeFolder returns what a deploy from the project's folder could not supply again, or nil if there is no folder.
func (p *project) describeFolder(ctx context.Context) (*shoalapi.FolderFacts, error) {
	if !p.hasFolder() {
		return nil, nil
	}

	latest, err := p.readLatestRevision(ctx)
	if err != nil {
		return nil, err
	}

	facts := &shoalapi.FolderFacts{}
	if latest.Variables == nil {
		return facts, nil
	}

	envFiles := latest.Variables.EnvFiles
	if p.files.EnvFiles == nil {
		state, err := observe.Inspect(ctx, p.cli, p.name)
		if err != nil {
			return nil, err
		}
		envFiles = slices.Concat(envFiles, state.Source.EnvFiles)
	}
	facts.MissingEnvFiles = slices.DeleteFunc(envFiles, func(file string) bool { return !p.lacksFile(file) })

	shell := compose.Environment()
	for _, id := range latest.Variables.Local {
		if shell[id.Name] != "" {
			facts.ShellVariables = append(facts.ShellVariables, id.Name)
		}
	}
	return facts, nil
}

// lacksFile reports whether there is no file at a path, which may be relative to the project's folder.
func (p *project) lacksFile(path string) bool {
	path = filepath.FromSlash(path)
	if !filepath.IsAbs(path) {
		path = filepath.Join(filepath.Dir(p.files.Files[0]), path)
	}

	_, err := os.Stat(path)
	return os.IsNotExist(err)
}

// readLatestRevision returns an empty revision if there is none. So it does for a damaged one, which must not prevent
// the stack's removal.
func (p *project) readLatestRevision(ctx context.Context) (latest cluster.Revision, _ error) {
	all, err := deployed.Revisions(ctx, p.cli.Client(), p.name)
	if len(all) > 0 {
		latest, _ = cluster.ParseRevision(&all[len(all)-1].Spec)
	}
	return latest, err
}

// readDeployedOutline returns what the files of the latest revision declare.
func (p *project) readDeployedOutline(ctx context.Context) (compose.Outline, error) {
	r, err := p.readLatestRevision(ctx)
	files := (&compose.Bundle{Files: r.Files, Attachments: r.Attachments}).Options()
	files.IsComposeMode = true
	files.Profiles = slices.Concat(p.files.Profiles, strings.Split(p.files.Env["COMPOSE_PROFILES"], ","))
	files.SetProjectName(p.name)
	outline, _ := compose.ReadOutline(files)
	return outline, err
}

// listInactive returns the services whose profiles are all inactive, by the folder's files or else by the deployed
// ones.
func (p *project) listInactive(ctx context.Context) ([]string, error) {
	if p.hasFolder() { // most projects have no profile, and so need no question to the swarm
		if outline, err := compose.ReadOutline(p.files); err == nil && len(outline.Profiles()) == 0 {
			return nil, nil
		}
	}
	if outline := p.readOutline(ctx); len(outline.Keys("services")) > 0 {
		return outline.ListInactive(), nil
	}

	outline, err := p.readDeployedOutline(ctx)
	return outline.ListInactive(), err
}

// versionSuffix ends the name of a secret or config that a newer version has replaced.
var versionSuffix = regexp.MustCompile(`\.v\d+$`)

// findExternalObjects returns the names of the secrets and configs that have the stack's label, but that a deploy could
// not create again.
func (p *project) findExternalObjects(ctx context.Context) (secrets, configs []string, _ error) {
	stored, err := p.readDeployedOutline(ctx)
	if err != nil {
		return nil, nil, err
	}

	// An external name may come from a variable that this client lacks, so whatever the files do not create counts.
	outlines := []compose.Outline{stored, p.readOutline(ctx)}
	isExternal := func(section, name string) bool {
		return slices.ContainsFunc(outlines, func(o compose.Outline) bool {
			own, hasExternal := o.SplitObjects(p.name, section)
			isOwn := slices.Contains(own, name) || slices.Contains(own, versionSuffix.ReplaceAllString(name, ""))
			return hasExternal && !isOwn
		})
	}

	secretList, err := p.cli.Client().SecretList(ctx, client.SecretListOptions{Filters: deployed.Filter(p.name)})
	if err != nil {
		return nil, nil, err
	}
	for _, s := range secretList.Items {
		if isExternal("secrets", s.Spec.Name) {
			secrets = append(secrets, s.Spec.Name)
		}
	}

	configList, err := p.cli.Client().ConfigList(ctx, client.ConfigListOptions{Filters: deployed.Filter(p.name)})
	for _, c := range configList.Items {
		if isExternal("configs", c.Spec.Name) {
			configs = append(configs, c.Spec.Name)
		}
	}
	return secrets, configs, err
}
