package agent

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/dispatch/protocol"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/template"
)

// vault holds the secrets, configs and credentials of the node's tasks, in memory only, and what templates say of the
// node.
type vault struct {
	mu    sync.Mutex
	files map[string]protocol.File // by ID
	news  chan struct{}            // closed when there are other files; nil if nobody waits
	node  template.Node
}

// take takes what a frame brings. What it drops is dropped by drop, after the tasks have heard.
func (v *vault) take(f *protocol.Frame) {
	v.mu.Lock()
	defer v.mu.Unlock()

	if f.Complete || v.files == nil {
		v.files = make(map[string]protocol.File, len(f.Files))
	}

	for _, file := range f.Files {
		v.files[file.ID] = file
	}

	if v.news != nil && (f.Complete || len(f.Files) > 0) {
		close(v.news)
		v.news = nil
	}
}

// sayAfter is how long a task waits for its files before it says so. Most come with it, or at once after it.
const sayAfter = time.Second

// await waits until none of the task's files is still to come. say is told for which ones, if that takes its time. The error is
// ctx's.
func (v *vault) await(ctx context.Context, t *cluster.Task, say func(string)) error {
	late := time.NewTimer(sayAfter)
	defer late.Stop()
	for {
		what, news := v.pending(t)
		if news == nil {
			return nil
		}

		select {
		case <-news:
		case <-late.C:
			say("waiting for " + what + " from the manager")
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// pending says in words which of the task's files are still to come. news is closed when it is worth to look again; nil if all
// are there.
func (v *vault) pending(t *cluster.Task) (what string, news <-chan struct{}) {
	v.mu.Lock()
	defer v.mu.Unlock()

	secrets, configs := 0, 0
	if c := t.Spec.ContainerSpec; c != nil {
		for _, r := range c.Secrets {
			if v.files[r.SecretID].Pending || v.files[protocol.OwnFile(r.SecretID, t.ID)].Pending {
				secrets++
			}
		}

		for _, r := range c.Configs {
			if v.files[r.ConfigID].Pending {
				configs++
			}
		}
	}

	var all []string
	addCount := func(n int, noun string) {
		switch {
		case n == 1:
			all = append(all, "1 "+noun)
		case n > 1:
			all = append(all, fmt.Sprintf("%d %ss", n, noun))
		}
	}
	addCount(secrets, "secret")
	addCount(configs, "config")

	if v.files[t.ServiceID].Pending {
		all = append(all, "the credentials for its image")
	}

	if len(all) == 0 {
		return "", nil
	}

	if v.news == nil {
		v.news = make(chan struct{})
	}

	return strings.Join(all, " and "), v.news
}

func (v *vault) drop(ids []string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, id := range ids {
		delete(v.files, id)
	}
}

func (v *vault) describe(nodeID string, d swarm.NodeDescription) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.node = template.Node{
		ID:           nodeID,
		Hostname:     d.Hostname,
		OS:           d.Platform.OS,
		Architecture: d.Platform.Architecture,
	}
}

func (v *vault) get(id string) (protocol.File, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	f, ok := v.files[id]
	return f, ok
}

// file is a secret or config as the task has it: one that a driver keeps may be another for every task.
func (v *vault) file(t *cluster.Task, id string) (protocol.File, bool) {
	if f, ok := v.get(protocol.OwnFile(id, t.ID)); ok {
		return f, true
	}
	return v.get(id)
}

func (v *vault) host() template.Node {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.node
}

// container is the container of a task with its templates expanded and its secrets and configs in it. The error of a
// task that cannot have one is for its user, and shows no secret's bytes.
func (v *vault) container(t *cluster.Task, nodeID string) (engine.Spec, error) {
	if t.Spec.ContainerSpec == nil {
		return containerSpec(t, nodeID)
	}

	c, err := template.Container(t, v.host())
	if err != nil {
		return engine.Spec{}, errdefs.ErrInvalidArgument.WithMessage(err.Error())
	}

	expanded := *t
	expanded.Spec.ContainerSpec = c
	spec, err := containerSpec(&expanded, nodeID)
	if err != nil {
		return engine.Spec{}, err
	}

	spec.Files, err = v.place(t, c)
	return spec, err
}

// expandFunc expands the template in the payload of a secret or config.
type expandFunc func(*cluster.Task, template.Node, template.Files, []byte) ([]byte, error)

// place are the files of the task's secrets and configs.
func (v *vault) place(t *cluster.Task, c *swarm.ContainerSpec) ([]engine.File, error) {
	var out []engine.File
	payload := func(id string) ([]byte, bool) {
		f, ok := v.file(t, id)
		return f.Data, ok
	}
	refs := template.Files{Secret: payload, Config: payload}

	add := func(kind, name, id string, f engine.File, uid, gid string, expand expandFunc) error {
		file, ok := v.file(t, id)
		switch {
		case !ok:
			return errdefs.ErrNotFound.WithMessage(fmt.Sprintf("%s not found: %s", kind, name))
		case file.Err != "":
			return errdefs.ErrUnavailable.WithMessage(fmt.Sprintf("%s %s: %s", kind, name, file.Err))
		}

		var err error
		f.UID, err = cluster.FileOwner(uid)
		if err == nil {
			f.GID, err = cluster.FileOwner(gid)
		}

		f.Data = file.Data
		if err == nil && file.Template {
			f.Data, err = expand(t, v.host(), refs, file.Data)
		}
		if err != nil {
			return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf("%s %s: %s", kind, name, err))
		}

		out = append(out, f)
		return nil
	}

	for _, r := range c.Secrets {
		if r.File == nil {
			continue
		}

		f := engine.File{Target: cluster.SecretTarget(r.File.Name), Mode: r.File.Mode.Perm()}
		if err := add("secret", r.SecretName, r.SecretID, f, r.File.UID, r.File.GID, template.Secret); err != nil {
			return nil, err
		}
	}

	for _, r := range c.Configs {
		if r.File == nil {
			continue
		}

		f := engine.File{Target: cluster.ConfigTarget(r.File.Name), Mode: r.File.Mode.Perm()}
		if err := add("config", r.ConfigName, r.ConfigID, f, r.File.UID, r.File.GID, template.Config); err != nil {
			return nil, err
		}
	}

	return out, nil
}
