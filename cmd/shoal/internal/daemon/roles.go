package daemon

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// CheckRole returns an error if the daemon names the user's roles, and none is enough for one of the stacks. It serves
// only the message: the daemon checks every request.
func CheckRole(ctx context.Context, cli command.Cli, role cluster.Role, stacks ...string) error {
	held := FetchGrants(ctx, cli)
	for _, stack := range stacks {
		isEnough := func(text string) bool {
			grant := cluster.Grant(text)
			parent, _, mayBePreview := strings.Cut(stack, "--")
			covers := grant.Covers(stack) && grant.Role() != cluster.RolePreviewer || mayBePreview && grant.Covers(parent)
			return covers && (role == cluster.RoleViewer || grant.Role() != cluster.RoleViewer)
		}
		if len(held) > 0 && !slices.ContainsFunc(held, isEnough) {
			return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
				"this requires the role %s:%s, and you have %s:\ncheck the stack's name, or ask an admin for that role",
				role, stack, Printable(strings.Join(held, ", "))))
		}
	}
	return nil
}

// FetchGrants returns the caller's roles. It returns none for an admin, or if the daemon does not answer.
func FetchGrants(ctx context.Context, cli command.Cli) []string {
	resp, err := Do(ctx, cli, http.MethodGet, "/_ping", "", nil)
	if err != nil {
		return nil // the command reports it
	}
	resp.Body.Close()

	return resp.Header.Values(shoalapi.HeaderRoles)
}
