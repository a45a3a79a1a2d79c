package follow

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"net/http"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

const (
	// maxHookBody is in bytes. GitHub sends no larger one.
	maxHookBody = 25 << 20

	headerSignature = "X-Hub-Signature-256" // GitHub's, which Gitea and Forgejo send too
	headerBitbucket = "X-Hub-Signature"     // the same; beside the first, GitHub has SHA-1 here
	headerToken     = "X-Gitlab-Token"

	hookRefusal = "wrong secret, or no stack of this name follows Git with --hook-secret"
)

// Hooks serves the stacks' webhooks on any manager. A request that proves the stack's secret calls Hurry, and decides
// nothing else. All others get the same answer, whether or not there is such a stack.
type Hooks struct {
	Store *store.Store
	// Hurry calls [Follower.Hurry] on the leader.
	Hurry func(ctx context.Context, stack string) error
}

// ServeHTTP implements [http.Handler].
func (h Hooks) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		http.Error(w, "a webhook takes a POST", http.StatusMethodNotAllowed)
		return
	}

	name, secret := strings.TrimPrefix(r.URL.Path, shoalapi.PathHook.For("")), ""
	snap := h.Store.Snapshot()
	if record, ok := store.Get[*cluster.Follow](snap, name); ok && record.Spec.HookSecret != "" {
		secret = snap.SecretText(record.Spec.HookSecret)
	}

	// The proof is checked also without a secret, so that the time tells nothing either.
	if isProven := provesSecret(r, secret); !isProven || secret == "" {
		http.Error(w, hookRefusal, http.StatusUnauthorized)
		return
	}
	if err := h.Hurry(r.Context(), name); err != nil {
		http.Error(w, "the swarm has no leader", http.StatusServiceUnavailable)
		return
	}
	w.WriteHeader(http.StatusAccepted)
}

func provesSecret(r *http.Request, secret string) bool {
	signature := cmp.Or(r.Header.Get(headerSignature), r.Header.Get(headerBitbucket))
	if signature == "" {
		return hmac.Equal([]byte(cluster.HashToken(r.Header.Get(headerToken))), []byte(cluster.HashToken(secret)))
	}

	mac := hmac.New(sha256.New, []byte(secret))
	size, err := io.Copy(mac, io.LimitReader(r.Body, maxHookBody+1))
	want := "sha256=" + hex.EncodeToString(mac.Sum(nil))
	return err == nil && size <= maxHookBody && hmac.Equal([]byte(signature), []byte(want))
}
