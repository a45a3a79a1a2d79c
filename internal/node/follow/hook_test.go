package follow

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func sign(secret, body string) string {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(body))
	return fmt.Sprintf("sha256=%x", mac.Sum(nil))
}

func TestHooks(t *testing.T) {
	// The example of GitHub's page "Validating webhook deliveries".
	const (
		secret    = "It's a Secret to Everybody"
		body      = "Hello, World!"
		signature = "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"
	)

	records := store.New()
	store.NewLocal(records)
	_, err := records.Update(t.Context(), func(tx *store.Tx) error {
		s := &cluster.Secret{}
		s.ID, s.Spec.Name = "id", "hook"
		tx.Write(store.Create(s))
		tx.Write(store.Create(&cluster.SecretData{ID: s.ID, Data: []byte(secret + "\n")}))
		tx.Write(store.Create(&cluster.Follow{ID: "shop", Spec: cluster.FollowSpec{HookSecret: "hook"}}))
		tx.Write(store.Create(&cluster.Follow{ID: "blog"}))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	const accepted, refused = "202 shop", "401 " + hookRefusal + "\n"
	large := strings.Repeat("x", maxHookBody+1)
	for name, c := range map[string]struct{ stack, header, proof, body, want string }{
		"GitHub":                  {"shop", headerSignature, signature, body, accepted},
		"Bitbucket":               {"shop", headerBitbucket, signature, body, accepted},
		"GitLab":                  {"shop", headerToken, secret, body, accepted},
		"another body":            {"shop", headerSignature, signature, "Hello", refused},
		"a wrong token":           {"shop", headerToken, "guess", body, refused},
		"no proof":                {"shop", "Accept", "*/*", body, refused},
		"too large":               {"shop", headerSignature, sign(secret, large), large, refused},
		"no such stack":           {"wiki", headerToken, secret, body, refused},
		"no secret, and no token": {"blog", headerToken, "", body, refused},
		"no secret as the key":    {"blog", headerSignature, sign("", body), body, refused},
	} {
		hurried := ""
		hooks := Hooks{Store: records, Hurry: func(_ context.Context, stack string) error {
			hurried = stack
			return nil
		}}

		request := httptest.NewRequest(http.MethodPost, "/hooks/"+c.stack, strings.NewReader(c.body))
		request.Header.Set(c.header, c.proof)
		response := httptest.NewRecorder()
		hooks.ServeHTTP(response, request)
		if got := fmt.Sprint(response.Code, " ", response.Body, hurried); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
