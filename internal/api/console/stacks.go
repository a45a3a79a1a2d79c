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
)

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

func rollBackStack(ctx context.Context, c *call) (string, error) {
	err := c.editStack(ctx, shoalapi.StackEdit{Rollback: &shoalapi.Rollback{To: c.input.Revision}})
	return "Rolling back " + c.target.name, err
}

func removeStack(ctx context.Context, c *call) (string, error) {
	return "Removing " + c.target.name, c.editStack(ctx, shoalapi.StackEdit{Remove: true})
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
	return target{s.ID, s.Spec.Name, s.Spec.Labels[cluster.LabelStack]}, nil
}

func findConfig(r view.Reader, in *wire.Input) (target, error) {
	c, ok := r.Records.ConfigByName(in.Target)
	if !ok || !r.Person.May(roles.See, c.Spec.Labels[cluster.LabelStack]) {
		return target{}, errdefs.ErrNotFound.WithMessage("config " + in.Target + " not found")
	}
	return target{c.ID, c.Spec.Name, c.Spec.Labels[cluster.LabelStack]}, nil
}

// rotate returns the action that gives a "secret" or a "config" new content.
func rotate(kind string, pattern shoalapi.Pattern) func(context.Context, *call) (string, error) {
	return func(ctx context.Context, c *call) (string, error) {
		var rotation shoalapi.Rotation
		request := shoalapi.RotateRequest{Data: []byte(c.input.Data)}
		err := c.api.do(ctx, http.MethodPost, pattern.For(c.target.id), request, &rotation)
		c.warnings = append(c.warnings, rotation.Warnings...)

		message := "Rotated " + kind + " " + c.target.name
		if c.target.stack != "" {
			message += ". The files of stack " + c.target.stack + " may still have the old value"
		}

		return message, err
	}
}
