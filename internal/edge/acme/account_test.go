package acme

import (
	"bytes"
	"encoding/base64"
	"net/http"
	"sync/atomic"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/lab/authority"
)

func (w *world) addSecret(name, text string) {
	secret := &cluster.Secret{}
	secret.ID, secret.Spec.Name = name, name
	claim := &cluster.Claim{ID: cluster.ClaimName(cluster.KindSecret, name), Owner: name}
	w.write(store.Create(secret), store.Create(claim), store.Create(&cluster.SecretData{ID: name, Data: []byte(text)}))
}

func TestExternalAccounts(t *testing.T) {
	macKey := bytes.Repeat([]byte{0xfb}, 32) // has + and / in base64
	encoded := base64.RawURLEncoding.EncodeToString(macKey)

	var bindings atomic.Int32
	w := newWorldWith(t, true, authority.Options{
		ExternalKeys: map[string]string{"first": encoded, "second": encoded},
		Intercept: func(_ http.ResponseWriter, r *http.Request) bool {
			if payloadHas(r, "externalAccountBinding") {
				bindings.Add(1)
			}
			return false
		},
	})
	w.addSecret("right", base64.StdEncoding.EncodeToString(macKey)+"\r\n")
	w.addSecret("wrong", base64.RawURLEncoding.EncodeToString(make([]byte, 32)))

	bind := func(id, secret string) {
		w.changeSettings(func(s *cluster.EdgeSpec) { s.EABKeyID, s.EABSecret = id, secret })
	}
	account := func() string {
		return must(newIssuer(w.Config, w.Store.Snapshot().Edge()).register(t.Context())).Location
	}

	w.orderOnce("needs an external account")
	bind("first", "wrong")
	w.orderOnce("check --eab-kid and --eab-secret")
	bind("first", "right")
	w.orderOnce("")

	first := account()
	bind("second", "right")
	if second := account(); second == first {
		t.Errorf("another binding kept the account %s", first)
	}

	sent := bindings.Load()
	bind("first", "right")
	if got := account(); got != first || bindings.Load() != sent {
		t.Errorf("got %s after %d more bindings, want %s after none", got, bindings.Load()-sent, first)
	}
}
