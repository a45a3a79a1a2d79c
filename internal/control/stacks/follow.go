package stacks

import (
	"context"
	"slices"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/text"
)

// maxFollows bounds the leader's work in each minute.
const maxFollows = 1000

// Follows describes the stacks that follow Git, and that the person in ctx may see.
func (c *Controller) Follows(ctx context.Context) ([]shoalapi.Following, error) {
	m, snap, err := c.readSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	all := []shoalapi.Following{}
	for f := range visible.List[*cluster.Follow](visible.To(ctx), snap) {
		all = append(all, describeFollow(ctx, m, snap, f))
	}
	return all, nil
}

// Following describes one stack that follows Git, without its output.
func (c *Controller) Following(ctx context.Context, stack string) (*shoalapi.Following, error) {
	m, snap, err := c.readSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	f, err := findFollow(ctx, snap, stack)
	if err != nil {
		return nil, err
	}

	out := describeFollow(ctx, m, snap, f)
	return &out, nil
}

func findFollow(ctx context.Context, snap *store.Snapshot, stack string) (*cluster.Follow, error) {
	f, ok := visible.Get[*cluster.Follow](visible.To(ctx), snap, stack)
	if !ok {
		return nil, errdefs.ErrNotFound.WithMessage(
			"stack " + stack + " follows no repository: see 'shoal stack following'")
	}
	return f, nil
}

func describeFollow(
	ctx context.Context,
	m *control.Manager,
	snap *store.Snapshot,
	f *cluster.Follow,
) shoalapi.Following {
	out := shoalapi.Following{
		Stack:     f.ID,
		Spec:      f.Spec,
		Owner:     f.Owner.Name,
		PreviewOf: f.PreviewOf,
		Status:    f.Status,
		Stopped:   snap.FollowObstacle(f, m.Store.Now()),
	}
	if console := snap.Console(); console != nil && console.ServesAPI && f.Spec.HookSecret != "" {
		out.Hook = console.Spec.Origin() + shoalapi.PathHook.For(f.ID)
	}

	if view := visible.To(ctx); !view.SeesValues(f.ID) {
		return visible.Public(view, out)
	}
	return out
}

// Follow makes a stack follow a repository, in the name of the person in ctx. The leader then deploys it.
func (c *Controller) Follow(ctx context.Context, stack string, spec cluster.FollowSpec) error {
	if err := spec.Normalize(stack); err != nil {
		return err
	}

	guards := append([]string{shoalapi.AllowEmptyValues, shoalapi.AllowNewPaths}, shoalapi.GitGuards...)
	spec.Allow = slices.Compact(slices.Sorted(slices.Values(spec.Allow)))
	for _, name := range spec.Allow {
		if !slices.Contains(guards, name) {
			return invalidArgument("there is no guard %q to allow, only %s", name, text.List(guards))
		}
	}

	who, ok := roles.PersonFrom(ctx)
	if !ok {
		who = roles.Admin("the swarm", "socket")
	}
	if err := who.Check(roles.Deploy, stack); err != nil {
		return err
	}

	return c.control.Write(ctx, func(tx *store.Tx) error {
		if err := tx.RequireLevel(spec.Feature().Level, spec.Feature().Name); err != nil {
			return err
		}
		if err := checkFollowsPreviews(tx.Snapshot, stack, spec); err != nil {
			return err
		}
		if err := checkFollowSecrets(tx.Snapshot, who, stack, spec); err != nil {
			return err
		}

		owner, err := ownerOf(tx.Snapshot, who)
		if err != nil {
			return err
		}

		f, write := cluster.Follow{ID: stack}, store.Create
		if old, ok := store.Get[*cluster.Follow](tx.Snapshot, stack); ok {
			f, write = *old, store.PutBoth
		} else if tx.Count(cluster.KindFollow) >= maxFollows {
			return invalidArgument("a swarm can have %d stacks that follow Git: remove one first", maxFollows)
		}

		status := cluster.FollowStatus{HostKey: spec.HostKey}
		if spec.HostKey == "" && isSameSSHServer(f.Spec.URL, spec.URL) {
			status.HostKey = f.Status.HostKey
		}

		f.Spec = spec
		f.Owner = owner
		f.Status = status
		tx.Write(write(&f))
		dropBranches(tx, stack) // the next look finds them again
		return nil
	})
}

func isSameSSHServer(oldURL, newURL string) bool {
	a, _ := cluster.ParseGitURL(oldURL) // it is empty for a new stack
	b, _ := cluster.ParseGitURL(newURL)
	return a.IsSSH && b.IsSSH && a.Server() == b.Server()
}

// checkFollowSecrets words a secret of another stack like a missing one.
func checkFollowSecrets(snap *store.Snapshot, who roles.Person, stack string, spec cluster.FollowSpec) error {
	for _, name := range []string{spec.Secret, spec.HookSecret} {
		if name == "" {
			continue
		}
		if !snap.MayFollowWith(name, stack, who.May(roles.Administer, "")) {
			return invalidArgument("stack %s has no secret %.70s: create it with\n"+
				"  shoal secret create -l %s=%s NAME FILE", stack, name, cluster.LabelStack, stack)
		}
		if snap.SecretText(name) == "" {
			return invalidArgument("secret %s is blank, or a driver has its content: give another", name)
		}
	}
	return nil
}

// ownerOf returns the accounts from which a person has their roles: those of the latest sign-in.
func ownerOf(snap *store.Snapshot, who roles.Person) (cluster.FollowOwner, error) {
	if slices.Contains([]string{"socket", "certificate", "tcp"}, who.Via) {
		return cluster.FollowOwner{Name: who.Name}, nil
	}

	var latest *cluster.Session
	for s := range store.List[*cluster.Session](snap) {
		if s.Name == who.Name && s.Via() == who.Via && (latest == nil || s.Version.Index > latest.Version.Index) {
			latest = s
		}
	}
	if latest == nil || len(latest.Accounts) == 0 {
		return cluster.FollowOwner{}, errdefs.ErrPermissionDenied.WithMessage(who.Name + " is not signed in")
	}
	return cluster.FollowOwner{Name: who.Name, Accounts: latest.Accounts}, nil
}

// SyncFollow makes the leader forget what it has tried for a stack, so that it deploys the newest commit.
func (c *Controller) SyncFollow(ctx context.Context, stack string) error {
	m, err := c.control.ActiveManager()
	if err != nil {
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		old, err := findFollow(ctx, tx.Snapshot, stack)
		if err != nil {
			return err
		}
		if obstacle := tx.FollowObstacle(old, m.Store.Now()); obstacle != "" {
			return errdefs.ErrConflict.WithMessage("stack " + stack + " has stopped following Git: " + obstacle)
		}

		f := *old
		f.Status = cluster.FollowStatus{HostKey: old.Status.HostKey}
		tx.Write(store.PutBoth(&f))
		return nil
	})
}

// Unfollow ends a stack's following, and leaves its services as they are.
func (c *Controller) Unfollow(ctx context.Context, stack string) error {
	m, err := c.control.ActiveManager()
	if err != nil {
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		f, err := findFollow(ctx, tx.Snapshot, stack)
		if err == nil {
			tx.Write(store.Delete(f))
			dropBranches(tx, stack)
		}
		return err
	})
}
