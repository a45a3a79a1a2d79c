package console

import (
	"context"
	"fmt"
	"net/http"
	"path"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/text"
)

// maxListedNames is how many volumes or variables a finding names.
const maxListedNames = 5

// findStack also accepts a stack that does not exist yet.
func findStack(_ view.Reader, in *wire.Input) (target, error) {
	t, err := namedTarget(in.Target)
	t.stack = t.name
	return t, err
}

func deployStack(ctx context.Context, c *call) (string, error) {
	in := c.input
	if len(in.Files) == 0 {
		return "", invalidArgument("give a Compose file for stack %s", c.target.name)
	}

	if in.IsNew {
		if err := c.checkNameIsFree(); err != nil {
			return "", err
		}
	} else if latest := c.base.LatestRevision(c.target.name); latest > in.Revision {
		c.warnings = append(c.warnings, fmt.Sprintf(
			"stack %s is at revision %d, which is newer than your file: check that you do not undo its changes",
			c.target.name, latest))
	}

	// The variables are not part of the revision, whose failure must not take the password of a new database along.
	for _, file := range in.Attachments {
		if path.Clean(file.Name) == cluster.DotEnv {
			if err := c.storeEnvFile(ctx, file.Text); err != nil {
				return "", err
			}
		}
	}

	if c.isDryRun && in.IsNew {
		if err := c.checkKeptData(ctx); err != nil {
			return "", err
		}
	}

	err := c.editStack(ctx, shoalapi.StackEdit{
		Files:             in.Files,
		Attachments:       in.Attachments,
		Prune:             in.Prune,
		AcceptCorrections: in.AcceptCorrections,
	})
	return "Deploying " + c.target.name, err
}

// checkNameIsFree returns an error if the target is a stack with services or a Git deployment.
func (c *call) checkNameIsFree() error {
	_, followsGit := store.Get[*cluster.Follow](c.base.Records, c.target.name)
	if followsGit || len(c.base.Records.StackServices(c.target.name)) > 0 {
		return errdefs.ErrConflict.WithMessage("stack " + c.target.name + " already exists: choose another name")
	}
	return nil
}

// checkKeptData tells the user of New stack about the data that a removed stack of that name has left. It asks before a
// stored variable gets another value, because a database keeps the password with which it was created.
func (c *call) checkKeptData(ctx context.Context) error {
	volumes := c.server.newReader(ctx, c.base).ListKeptVolumes(c.target.name)
	if len(volumes) == 0 {
		return nil
	}

	names := text.ListSome(volumes, maxListedNames)
	c.findings = append(c.findings, shoalapi.PlanFinding{
		Code:     "kept-data",
		Severity: shoalapi.SeverityWarning,
		Text: "An earlier stack of this name has left data in " + names + ". " +
			"A service that mounts it gets that data.",
		Remedy: shoalapi.Remedy{Text: "To start empty, choose another name."},
	})

	now, err := c.api.fetchValues(ctx, c.target.name)
	if err != nil {
		return err
	}

	var replaced []string
	for _, old := range c.base.Records.VariablesForDeploy(c.target.name).Variables {
		if v, _ := now.Find(old.VariableID); v.Value != old.Value {
			replaced = append(replaced, old.String())
		}
	}
	if len(replaced) > 0 {
		const advice = "To keep a stored value, remove its line from the variables."
		variables := text.ListSome(replaced, maxListedNames)
		c.ask("replaced-variables", fmt.Sprintf("The data in %s may need the stored value of %s.", names, variables),
			shoalapi.Remedy{Text: advice, Allow: shoalapi.AllowInputs})
	}
	return nil
}

func rollBackStack(ctx context.Context, c *call) (string, error) {
	err := c.editStack(ctx, shoalapi.StackEdit{Rollback: &shoalapi.Rollback{To: c.input.Revision}})
	return "Rolling back " + c.target.name, err
}

func protectStack(ctx context.Context, c *call) (string, error) {
	message := c.target.name + " is no longer protected"
	if c.input.Protect {
		message = c.target.name + " is protected"
	}

	request := shoalapi.Protection{IsProtected: c.input.Protect}
	return message, c.api.do(ctx, http.MethodPost, shoalapi.PathStackProtection.For(c.target.name), request, nil)
}

func findSecret(r view.Reader, in *wire.Input) (target, error) {
	s, ok := r.Records.SecretByName(in.Target)
	if !ok || !r.Person.May(roles.See, s.Spec.Labels[cluster.LabelStack]) {
		return target{}, errdefs.ErrNotFound.WithMessage("secret " + in.Target + " not found")
	}
	return target{id: s.ID, name: s.Spec.Name, stack: s.Spec.Labels[cluster.LabelStack]}, nil
}

func findConfig(r view.Reader, in *wire.Input) (target, error) {
	c, ok := r.Records.ConfigByName(in.Target)
	if !ok || !r.Person.May(roles.See, c.Spec.Labels[cluster.LabelStack]) {
		return target{}, errdefs.ErrNotFound.WithMessage("config " + in.Target + " not found")
	}
	return target{id: c.ID, name: c.Spec.Name, stack: c.Spec.Labels[cluster.LabelStack]}, nil
}

func rotateSecret(ctx context.Context, c *call) (string, error) {
	rotation, err := c.rotate(ctx, "secret", shoalapi.PathSecretRotate)
	if volumes := c.base.ListVolumesWithPasswords(rotation.Services); len(volumes) > 0 {
		names := text.ListSome(volumes, maxListedNames)
		c.ask("changed-secret", "The data in "+names+" may need the old value, as a database keeps its password.",
			shoalapi.Remedy{Text: "Change the password in the program too.", Allow: shoalapi.AllowSecrets})
	}
	return "Rotated secret " + c.target.name, err
}

func rotateConfig(ctx context.Context, c *call) (string, error) {
	rotation, err := c.rotate(ctx, "config", shoalapi.PathConfigRotate)
	c.warnings = append(c.warnings, rotation.Warnings...)
	return "Rotated config " + c.target.name, err
}

// rotate gives a "secret" or a "config" new content.
func (c *call) rotate(ctx context.Context, kind string, pattern shoalapi.Pattern) (shoalapi.Rotation, error) {
	var rotation shoalapi.Rotation
	request := shoalapi.RotateRequest{Data: []byte(c.input.Data)}
	err := c.api.do(ctx, http.MethodPost, pattern.For(c.target.id), request, &rotation)

	if c.target.stack != "" && rotation.Updated && !rotation.IsGenerated {
		c.findings = append(c.findings, shoalapi.PlanFinding{
			Code:     "rotated-value",
			Severity: shoalapi.SeverityWarning,
			Text:     "The source of this " + kind + " still has the old value, which no deploy brings back.",
			Remedy: shoalapi.Remedy{Text: "If it comes from a variable or from the text of the Compose file, " +
				"change it there instead. If it comes from a file, change that file too: " +
				"Shoal refuses a deploy with the old file."},
		})
	}
	return rotation, err
}
