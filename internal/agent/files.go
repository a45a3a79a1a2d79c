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
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/link/protocol"
)

// fileStore holds the secrets, configs and registry credentials of the node's tasks, which the protocol calls files.
// They are kept in memory only.
type fileStore struct {
	mu      sync.Mutex
	files   map[string]protocol.File // by secret or config ID; credentials by service ID
	arrived chan struct{}            // closed when files arrive; nil if there are no waiters
	node    template.Node            // the values of {{.Node}} in templates
}

// add stores the files of a frame; a complete frame replaces all files. The frame's dropped files are passed to
// remove separately, after the runners have been updated.
func (s *fileStore) add(f *protocol.Frame) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if f.Complete || s.files == nil {
		s.files = make(map[string]protocol.File, len(f.Files))
	}

	for _, file := range f.Files {
		s.files[file.ID] = file
	}

	if s.arrived != nil && (f.Complete || len(f.Files) > 0) {
		close(s.arrived)
		s.arrived = nil
	}
}

// fileWaitNoticeDelay is how long a task waits for its files before its status shows the wait. Most files arrive with
// the task or right after it.
const fileWaitNoticeDelay = time.Second

// waitForFiles blocks until none of the task's files is pending or ctx is done. If that takes a while, it calls
// notify once with a message for the user.
func (s *fileStore) waitForFiles(ctx context.Context, t *cluster.Task, notify func(string)) error {
	notice := time.NewTimer(fileWaitNoticeDelay)
	defer notice.Stop()

	for {
		summary, arrived := s.pendingFiles(t)
		if arrived == nil {
			return nil
		}

		select {
		case <-arrived:
		case <-notice.C:
			notify("waiting for " + summary + " from the manager")
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// pendingFiles summarizes the task's pending files, as in "2 secrets and 1 config", and returns a channel that is
// closed when more files arrive. The channel is nil if nothing is pending.
func (s *fileStore) pendingFiles(t *cluster.Task) (summary string, arrived <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()

	secrets, configs := 0, 0
	if c := t.Spec.ContainerSpec; c != nil {
		for _, ref := range c.Secrets {
			if s.files[ref.SecretID].Pending || s.files[protocol.TaskFileID(ref.SecretID, t.ID)].Pending {
				secrets++
			}
		}

		for _, ref := range c.Configs {
			if s.files[ref.ConfigID].Pending {
				configs++
			}
		}
	}

	var parts []string
	if secrets > 0 {
		parts = append(parts, text.Count(secrets, "secret"))
	}
	if configs > 0 {
		parts = append(parts, text.Count(configs, "config"))
	}

	if s.files[t.ServiceID].Pending {
		parts = append(parts, "the credentials for its image")
	}

	if len(parts) == 0 {
		return "", nil
	}

	if s.arrived == nil {
		s.arrived = make(chan struct{})
	}

	return strings.Join(parts, " and "), s.arrived
}

func (s *fileStore) remove(ids []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range ids {
		delete(s.files, id)
	}
}

// setNode records the node's properties for use in templates.
func (s *fileStore) setNode(nodeID string, d swarm.NodeDescription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.node = template.Node{
		ID:           nodeID,
		Hostname:     d.Hostname,
		OS:           d.Platform.OS,
		Architecture: d.Platform.Architecture,
	}
}

func (s *fileStore) get(id string) (protocol.File, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f, ok := s.files[id]
	return f, ok
}

// getForTask returns a secret or config. It prefers a value specific to the task, as a secret driver provides.
func (s *fileStore) getForTask(t *cluster.Task, id string) (protocol.File, bool) {
	if f, ok := s.get(protocol.TaskFileID(id, t.ID)); ok {
		return f, true
	}
	return s.get(id)
}

func (s *fileStore) templateNode() template.Node {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.node
}

// expandedSpec returns the task's container spec with templates expanded and secrets and configs added. Errors are
// shown to the user and never contain secret data.
func (s *fileStore) expandedSpec(t *cluster.Task, nodeID string) (engine.Spec, error) {
	if t.Spec.ContainerSpec == nil {
		return containerSpec(t, nodeID)
	}

	c, err := template.Container(t, s.templateNode())
	if err != nil {
		return engine.Spec{}, errdefs.ErrInvalidArgument.WithMessage(err.Error())
	}

	expanded := *t
	expanded.Spec.ContainerSpec = c
	spec, err := containerSpec(&expanded, nodeID)
	if err != nil {
		return engine.Spec{}, err
	}

	spec.Files, err = s.containerFiles(t, c)
	return spec, err
}

// expandFunc expands the template in the payload of a secret or config.
type expandFunc func(*cluster.Task, template.Node, template.Files, []byte) ([]byte, error)

// containerFiles returns the secrets and configs to mount in the task's container.
func (s *fileStore) containerFiles(t *cluster.Task, c *swarm.ContainerSpec) ([]engine.File, error) {
	var out []engine.File
	payload := func(id string) ([]byte, bool) {
		f, ok := s.getForTask(t, id)
		return f.Data, ok
	}
	refs := template.Files{Secret: payload, Config: payload}

	// Managers limit the stored bytes, but let an older service keep more. So the node limits only what templates and
	// repeated mounts add to the payloads that it holds anyway.
	added := 0
	mounted := map[string]bool{}
	add := func(kind, name, id string, f engine.File, uid, gid string, expand expandFunc) error {
		file, ok := s.getForTask(t, id)
		switch {
		case !ok:
			return errdefs.ErrNotFound.WithMessage(fmt.Sprintf("%s not found: %s", kind, name))
		case file.Err != "":
			return errdefs.ErrUnavailable.WithMessage(fmt.Sprintf("%s %s: %s", kind, name, file.Err))
		}

		var err error
		f.UID, err = cluster.ParseFileOwner(uid)
		if err == nil {
			f.GID, err = cluster.ParseFileOwner(gid)
		}

		f.Data = file.Data
		if err == nil && file.Template {
			f.Data, err = expand(t, s.templateNode(), refs, file.Data)
		}
		if err != nil {
			return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf("%s %s: %s", kind, name, err))
		}

		out = append(out, f)
		added += len(f.Data)
		if !mounted[id] {
			mounted[id] = true
			added -= len(file.Data)
		}

		return cluster.CheckFileBytes(added)
	}

	for _, ref := range c.Secrets {
		if ref.File == nil {
			continue
		}

		variable, isVariable := cluster.SecretVariable(ref)
		if isVariable && cluster.SetsVariable(c.Env, variable) { // only a side task has both, and its own value wins
			continue
		}

		f := engine.File{Target: cluster.SecretTarget(ref.File.Name), Mode: ref.File.Mode.Perm()}
		err := add("secret", ref.SecretName, ref.SecretID, f, ref.File.UID, ref.File.GID, template.Secret)
		if err != nil {
			return nil, err
		}

		if isVariable {
			last := &out[len(out)-1]
			value, err := cluster.VariableValue(variable, last.Data)
			if err != nil {
				return nil, errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf("secret %s: %s", ref.SecretName, err))
			}

			*last = engine.VariableFile(variable, value)
		}
	}

	for _, ref := range c.Configs {
		if ref.File == nil {
			continue
		}

		f := engine.File{Target: cluster.ConfigTarget(ref.File.Name), Mode: ref.File.Mode.Perm()}
		err := add("config", ref.ConfigName, ref.ConfigID, f, ref.File.UID, ref.File.GID, template.Config)
		if err != nil {
			return nil, err
		}
	}

	return out, nil
}
