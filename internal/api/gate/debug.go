package gate

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
)

const (
	// debugPrefix begins the name of a debug container. Its task's ID follows.
	debugPrefix = "shoal-debug-"
	// maxDebugContainers is how many one task may have.
	maxDebugContainers = 8
	// debugStartTimeout is how long one may wait for its start. Only a started container removes itself.
	debugStartTimeout = time.Minute
)

// taskLabels are those by which a node knows a task's container and its logs. An image could bring them along.
var taskLabels = []string{
	"com.docker.swarm.task.id", "com.docker.swarm.task.name", "com.docker.swarm.service.id",
	"com.docker.swarm.service.name", cluster.LabelStack,
}

// debugRequest is all that is taken from the request for a debug container.
type debugRequest struct {
	Image      string
	Cmd        []string
	User       string
	Tty        bool
	HostConfig struct{ ConsoleSize [2]uint }
}

// enterDebugged enters the container of the task that [shoalapi.HeaderDebug] names. Without that header, the request
// is one for the action, which takes an admin.
func (r *request) enterDebugged(action string) (target, error) {
	r.ref = r.Header.Get(shoalapi.HeaderDebug)
	if r.ref == "" {
		return target{}, needsAdmin(r.who, action)
	}

	found, err := r.enterContainer()
	if err == nil && found.isDebug {
		err = errdefs.ErrInvalidArgument.WithMessage(shoalapi.HeaderDebug + " must name a task")
	}
	return found, err
}

// createDebugContainer creates a container beside a task, records that, and responds with its handle.
func createDebugContainer(r *request) error {
	found, err := r.enterDebugged("create a plain container")
	if err != nil {
		return err
	}

	var debug debugRequest
	if err := r.readJSON(&debug); err != nil {
		return err
	}

	debug.Image = found.snap.SwarmName(debug.Image)
	if err := r.gate.Control.CheckDebugImage(r.Context(), found.snap, found.task, debug.Image); err != nil {
		return err
	}
	if err := r.makeRoomForDebug(found); err != nil {
		return err
	}

	if debug.User == "" {
		debug.User = r.findUser(found)
	}
	r.URL.RawQuery = "name=" + debugPrefix + found.task.ID + "-" + strings.ToLower(rand.Text()[:8])
	if err := r.setJSON(debug.beside(found)); err != nil {
		return err
	}

	var created container.CreateResponse
	if err := r.fetch(&created); err != nil {
		return err
	}

	// A missing image makes the client ask twice, so the entry follows the creation. Nothing starts without the handle.
	if err := r.audit(found, shoalapi.PathTaskDebug.With("image", debug.Image)); err != nil {
		return err
	}

	created.ID, err = r.newHandle(debugHandle, found, created.ID)
	if err != nil {
		return err
	}
	return r.respond(http.StatusCreated, created)
}

// beside returns a container that shares the processes and the network of another.
//
// Unlike an admin's it lacks SYS_PTRACE, with which it could take over the runtime while that enters for an exec.
func (d debugRequest) beside(t target) container.CreateRequest {
	labels := map[string]string{}
	for _, label := range taskLabels {
		labels[label] = ""
	}

	return container.CreateRequest{
		Config: &container.Config{
			Image:        d.Image,
			Cmd:          d.Cmd,
			User:         d.User,
			Tty:          d.Tty,
			Labels:       labels,
			OpenStdin:    true,
			StdinOnce:    true,
			AttachStdin:  true,
			AttachStdout: true,
			AttachStderr: true,
		},
		HostConfig: &container.HostConfig{
			PidMode:     container.PidMode("container:" + t.id),
			NetworkMode: container.NetworkMode("container:" + t.id),
			LogConfig:   container.LogConfig{Type: "none"},
			ConsoleSize: d.HostConfig.ConsoleSize,
			AutoRemove:  true,
			Resources:   debugLimits(t),
		},
	}
}

// debugLimits returns the limits of a task, with its policy's defaults and without swap.
func debugLimits(t target) container.Resources {
	limits := policy.Limits(policyOf(t), &t.task.Spec)
	out := container.Resources{NanoCPUs: limits.NanoCPUs, Memory: limits.MemoryBytes, MemorySwap: limits.MemoryBytes}
	if limits.Pids > 0 {
		out.PidsLimit = &limits.Pids
	}
	return out
}

func policyOf(t target) *cluster.PolicySpec {
	return policy.For(t.snap, t.task.Labels[cluster.LabelStack])
}

// findUser returns UID:GID of the container's first process, who alone may open its files under /proc/1/root. It
// returns "", the image's user, if the node cannot tell.
func (r *request) findUser(t target) string {
	var (
		shown shownContainer
		top   container.TopResponse
	)
	path := "/containers/" + url.PathEscape(t.id)
	if r.another(http.MethodGet, path+"/json", shoalapi.HeaderNode).fetch(&shown) != nil ||
		r.another(http.MethodGet, path+"/top?ps_args=-eo+pid,uid,gid", shoalapi.HeaderNode).fetch(&top) != nil {
		return ""
	}

	isFirst := func(row []string) bool { return len(row) == 3 && row[0] == strconv.Itoa(shown.State.Pid) }
	if i := slices.IndexFunc(top.Processes, isFirst); i >= 0 {
		return top.Processes[i][1] + ":" + top.Processes[i][2]
	}
	return ""
}

// makeRoomForDebug removes the node's debug containers that were never started, and returns an error if the task has
// too many others, or its policy has no room.
func (r *request) makeRoomForDebug(t target) error {
	var list []container.Summary
	query := url.Values{"all": {"1"}, "filters": {`{"name":["` + debugPrefix + `"]}`}}
	err := r.another(http.MethodGet, "/containers/json?"+query.Encode(), shoalapi.HeaderNode).fetch(&list)
	if err != nil {
		return err
	}

	var debugged []string // a task's ID for each container
	count := 0
	for _, c := range list {
		name := strings.Join(c.Names, "")
		isLeft := c.State == container.StateCreated && time.Since(time.Unix(c.Created, 0)) > debugStartTimeout
		if isLeft && strings.HasPrefix(name, "/"+debugPrefix) {
			remove := r.another(http.MethodDelete, "/containers/"+url.PathEscape(c.ID)+"?v=1", shoalapi.HeaderNode)
			_ = remove.fetch(nil) // the next request tries again
			continue
		}

		id, _, _ := strings.Cut(strings.TrimPrefix(name, "/"+debugPrefix), "-")
		debugged = append(debugged, id)
		if id == t.task.ID {
			count++
		}
	}

	if count >= maxDebugContainers {
		return errdefs.ErrConflict.WithMessage(fmt.Sprintf(
			"task %s has %d debug containers, and may have no more: end one, or replace the task",
			t.task.Name(), count))
	}
	return checkDebugQuota(t, append(debugged, t.task.ID))
}

// checkDebugQuota returns an error unless the policy of t has room for a container beside each of these tasks.
func checkDebugQuota(t target, taskIDs []string) error {
	p := policyOf(t)
	if p == nil {
		return nil
	}

	var cost cluster.Amounts
	for _, id := range taskIDs {
		task, ok := store.Get[*cluster.Task](t.snap, id)
		if ok && policy.Governs(t.snap, p, task.Labels[cluster.LabelStack]) {
			cost = cost.Plus(policy.Limits(p, &task.Spec))
		}
	}
	return policy.CheckRoom(t.snap, t.task.Labels[cluster.LabelStack], "debugging "+t.task.Name(), cost)
}

// pullDebugImage passes the pull of one image, which a task of the stack could cause too.
func pullDebugImage(r *request) error {
	found, err := r.enterDebugged("put an image on a host")
	if err != nil {
		return err
	}

	name, tag := r.URL.Query().Get("fromImage"), r.URL.Query().Get("tag")
	if name == "" || tag == "" || strings.Contains(name, "@") {
		return errdefs.ErrInvalidArgument.WithMessage("the image of debug takes the parameters fromImage and tag")
	}

	name = found.snap.SwarmName(name)
	if cluster.IsSwarmImage(name) {
		r.Header.Del(registry.AuthHeader) // the login for the team's listener is a token, which no worker may learn
	}

	image := name + ":" + tag
	if strings.Contains(tag, ":") {
		image = name + "@" + tag
	}
	if err := r.gate.Control.CheckDebugImage(r.Context(), found.snap, found.task, image); err != nil {
		return err
	}

	r.URL.RawQuery = url.Values{"fromImage": {name}, "tag": {tag}}.Encode()
	r.Body = http.NoBody
	r.ContentLength = 0
	r.TransferEncoding = nil
	return r.pass()
}

func startDebugContainer(r *request) error {
	found, ok := r.openHandle(debugHandle)
	if !ok {
		return needsAdmin(r.who, "start a container")
	}

	if err := r.enter(found); err != nil {
		return err
	}
	return r.pass()
}
