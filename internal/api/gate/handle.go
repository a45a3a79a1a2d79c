package gate

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// handleKind tells what a handle stands for.
//
// Execs and debug containers have no record. Their owner gets a handle in place of the node's ID: ID.TASK.SIGNATURE.
// The signature also covers the owner, so any manager can tell whose it is and in which task, without keeping anything.
type handleKind string

const (
	execHandle  handleKind = "exec"
	debugHandle handleKind = "debug"
)

// signatureSize is in bytes.
const signatureSize = 16

// newHandle returns the person's handle for what the task's node calls id.
func (r *request) newHandle(kind handleKind, t target, id string) (string, error) {
	authority, ok := store.Get[*cluster.Authority](t.snap, cluster.SingletonID)
	if !ok || len(authority.PrivateKey) == 0 {
		return "", errdefs.ErrUnavailable.WithMessage("this manager has not received the cluster state yet")
	}

	mac := hmac.New(sha256.New, authority.PrivateKey)
	fmt.Fprintf(mac, "handle %q %q %q %q %q", kind, id, t.task.ID, r.who.Name, r.who.Via)
	return id + "." + t.task.ID + "." + hex.EncodeToString(mac.Sum(nil)[:signatureSize]), nil
}

// openHandle returns what the path names, if that is a handle of the person's.
func (r *request) openHandle(kind handleKind) (target, bool) {
	id, rest, _ := strings.Cut(r.ref, ".")
	task, _, _ := strings.Cut(rest, ".")
	found, ok := r.findTask(task)
	if !ok {
		return target{}, false
	}

	found.id = id
	want, err := r.newHandle(kind, found, id)
	return found, err == nil && hmac.Equal([]byte(r.ref), []byte(want))
}
