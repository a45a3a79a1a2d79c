// Package gitops keeps the settings of Git deployments: the repository that a stack follows, its deploy key, and a
// preview for each branch. It contacts no Git host. Package node/follow watches the repositories, and deploys their
// commits.
package gitops

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/operation"
	"shoal.dev/shoal/internal/control/stack/previews"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/text"
)

var fullCommitID = regexp.MustCompile(`^[0-9a-f]{40}$`)

// Controller serves the requests about Git deployments.
type Controller struct{ control *control.Control }

// New returns a Controller that works on the cluster state of c.
func New(c *control.Control) *Controller { return &Controller{c} }

// Follows describes the stacks that follow Git, and that the person in ctx may see.
func (c *Controller) Follows(ctx context.Context) ([]shoalapi.Following, error) {
	m, snap, err := c.control.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	all := []shoalapi.Following{}
	for f := range visible.List[*cluster.Follow](visible.To(ctx), snap) {
		one := describeFollow(ctx, m, snap, f)
		one.Attempts = nil // a thousand stacks would have many megabytes
		all = append(all, one)
	}
	return all, nil
}

// Following describes one stack that follows Git, without its output.
func (c *Controller) Following(ctx context.Context, stack string) (*shoalapi.Following, error) {
	m, snap, err := c.control.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	f, err := findFollow(ctx, snap, stack)
	if err != nil {
		return nil, err
	}

	out := describeFollow(ctx, m, snap, f)
	if f.Spec.Secret == nameDeployKey(stack) && visible.To(ctx).SeesValues(stack) {
		out.DeployKey = findDeployKey(snap, stack)
	}
	return &out, nil
}

// FindAttempt returns an attempt whose log the person in ctx may read. An empty id stands for the newest.
func (c *Controller) FindAttempt(ctx context.Context, stack, id string) (*cluster.FollowAttempt, error) {
	_, snap, err := c.control.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	f, err := findFollow(ctx, snap, stack)
	if err != nil {
		return nil, err
	}
	if !visible.To(ctx).SeesValues(stack) {
		return nil, errdefs.ErrPermissionDenied.WithMessage(
			"the deploy logs of stack " + stack + " require the operator role\nGuide: shoal docs team")
	}

	i := f.FindAttempt(cmp.Or(id, f.LastAttempt().ID))
	if i < 0 {
		return nil, errdefs.ErrNotFound.WithMessage(
			"stack " + stack + " has no such deploy attempt: see 'shoal stack following " + stack + "'")
	}
	return new(f.Attempts[i]), nil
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
		Attempts:  f.Attempts,
		Stopped:   snap.FollowObstacle(f, m.Store.Now()),
		Paused:    rollout.DescribeGitPause(snap, f),
	}
	if console := snap.Console(); console != nil && console.ServesAPI && f.Spec.HookSecret != "" {
		out.Hook = console.Spec.Origin() + shoalapi.PathHook.For(f.ID)
	}

	if view := visible.To(ctx); !view.SeesValues(f.ID) {
		return visible.Public(view, out)
	}
	return out
}

// Follow makes a stack follow a repository, in the name of the person in ctx. The leader then deploys it. An SSH URL
// without a secret gets the stack's deploy key, which is created if there is none.
func (c *Controller) Follow(ctx context.Context, stack string, r shoalapi.FollowRequest) (err error) {
	spec := r.FollowSpec
	repository, _ := cluster.ParseGitURL(spec.URL) // Normalize reports the error
	needsKey := repository.IsSSH && spec.Secret == ""
	if needsKey {
		spec.Secret = nameDeployKey(stack)
	}
	if err := spec.Normalize(stack); err != nil {
		return err
	}

	spec.Allow, err = normalizeAllow(spec.Allow, slices.Concat(shoalapi.DestructiveKinds, shoalapi.GitSafetyChecks))
	if err != nil {
		return err
	}

	who, ok := roles.PersonFrom(ctx)
	if !ok {
		who = roles.Admin("the swarm", "socket")
	}
	if err := who.Check(roles.Deploy, stack); err != nil {
		return err
	}

	// A stack's first operator gives it a safe policy, and a Git deployment counts as an operator unless it has
	// --unfenced. An operator who sets it up is an operator of the stack already, so it needs no new policy.
	if r.SafePolicy == nil && (spec.Unfenced || !who.May(roles.Administer, "")) {
		r.SafePolicy = new(false)
	}

	return c.control.InOneGroup(ctx, func(ctx context.Context, d control.Draft) error {
		if operation.IsBeingRemoved(d.State(), stack) {
			return apierr.Refusal("%s", operation.DescribeRemoval(stack))
		}
		if needsKey {
			if err := ensureDeployKey(ctx, d, stack); err != nil {
				return err
			}
		}
		return d.Write(ctx, func(tx *store.Tx) error {
			grants := []cluster.Grant{cluster.OperatorOf(stack)}
			if err := control.AddSafePolicies(tx, grants, r.SafePolicy); err != nil {
				return err
			}
			return putFollow(d, tx, who, stack, spec)
		})
	})
}

// normalizeAllow returns the sorted values of --allow, which must be among the known ones.
func normalizeAllow(allow, known []string) ([]string, error) {
	for _, name := range allow {
		if !slices.Contains(known, name) && !shoalapi.IsUnlock(name) {
			return nil, apierr.Invalid("invalid value %.50q for --allow: it takes %s", name, text.List(known))
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(allow))), nil
}

func putFollow(d control.Draft, tx *store.Tx, who roles.Person, stack string, spec cluster.FollowSpec) error {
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
	} else if tx.Count(cluster.KindFollow) >= control.MaxFollows {
		return apierr.Invalid("a swarm can have %d stacks that follow Git: remove one first", control.MaxFollows)
	}

	status := cluster.FollowStatus{HostKey: spec.HostKey}
	if spec.HostKey == "" && isSameSSHServer(f.Spec.URL, spec.URL) {
		status.HostKey = f.Status.HostKey
	}

	f.SupersedeAttempts(d.Now())
	if spec.Report == "" || spec.URL != f.Spec.URL { // another repository does not have the earlier commits
		for i := range f.Attempts {
			f.Attempts[i].IsReportDue = false
		}
	}

	f.Spec = spec
	f.Owner = owner
	f.IsPaused, f.PausedByRotation = false, false
	f.Status = status
	tx.Write(write(&f))
	previews.DropBranches(tx, stack) // the next poll finds them again
	return nil
}

func isSameSSHServer(oldURL, newURL string) bool {
	a, _ := cluster.ParseGitURL(oldURL) // it is empty for a new stack
	b, _ := cluster.ParseGitURL(newURL)
	return a.IsSSH && b.IsSSH && a.Server() == b.Server()
}

// checkFollowSecrets refuses a secret that the Git deployment may not use. Another stack's secret gets the message of a
// missing one, so that its name does not leak.
func checkFollowSecrets(snap *store.Snapshot, who roles.Person, stack string, spec cluster.FollowSpec) error {
	for _, name := range spec.Secrets() {
		if !snap.MayFollowWith(name, stack, who.May(roles.Administer, "")) {
			return apierr.Invalid("stack %s has no secret %.70s: create it with\n"+
				"  shoal secret create -l %s=%s NAME FILE", stack, name, cluster.LabelStack, stack)
		}
		if snap.SecretText(name) == "" {
			return apierr.Invalid("secret %s is blank, or a driver has its content: give another", name)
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
func (c *Controller) SyncFollow(ctx context.Context, stack string, options shoalapi.FollowSync) error {
	// The options of Git itself are left out: with "submodules", an operator could widen the use of an admin's secret.
	allow, err := normalizeAllow(options.Allow, shoalapi.DestructiveKinds)
	if err != nil {
		return err
	}
	if options.Commit != "" && !fullCommitID.MatchString(options.Commit) {
		return apierr.Invalid("invalid commit %.50q: give all 40 digits of its ID", options.Commit)
	}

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
		if err := checkMayResume(ctx, tx.Snapshot, old); err != nil {
			return err
		}

		f := *old
		f.IsPaused, f.PausedByRotation = false, false
		f.Status = cluster.FollowStatus{HostKey: old.Status.HostKey}
		f.SupersedeAttempts(m.Store.Now())
		if len(allow) > 0 {
			f.Status.AllowOnce, f.Status.AllowCommit = strings.Join(allow, ","), options.Commit
		}

		tx.Write(store.PutBoth(&f))
		return nil
	})
}

// Unfollow ends a stack's following, and leaves its services as they are.
func (c *Controller) Unfollow(ctx context.Context, stack string) error {
	return c.control.Write(ctx, func(tx *store.Tx) error {
		f, err := findFollow(ctx, tx.Snapshot, stack)
		if err == nil {
			tx.Write(store.Delete(f))
			previews.DropBranches(tx, stack)
		}
		return err
	})
}

// checkMayResume refuses a sync that must not end a key rotation's pause. The intruder may have set the Git deployment
// up with an admin's rights, and an operator's routine sync, as from CI, would give those back.
func checkMayResume(ctx context.Context, snap *store.Snapshot, f *cluster.Follow) error {
	if !rollout.IsPausedByRotation(snap, f) {
		return nil
	}

	message := "Git deployments of stack " + f.ID + " are paused: " + rollout.DescribeGitPause(snap, f)
	switch {
	case roles.Require(ctx, roles.Administer, "") != nil:
		return errdefs.ErrPermissionDenied.WithMessage(message)
	case !f.IsPaused: // the pause is that of a preview's parent
		return errdefs.ErrConflict.WithMessage(message)
	}
	return nil
}
