package control_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
)

// Behind a balancer that ends TLS, routers are plain HTTP.
func TestAPatternKeepsItsHosts(t *testing.T) {
	const pattern, all = "HostRegexp(`^.+\\.bank\\.test$`)", "HostRegexp(`.+`)"
	for _, tc := range []struct {
		rule, entryPoint, middleware string
		isKept                       bool
	}{
		{pattern, "websecure", "zip", true},
		{pattern, "web", "zip", true},
		{pattern, "web", "unknown@file", true},
		{pattern + " && Method(`POST`)", "websecure", "zip", true},
		{pattern + " && PathRegexp(`^/v[0-9]`)", "web", "zip", true},
		{all, "web", "zip", true},
		{pattern + " && !Host(`pay.bank.test`)", "web", "zip", false},
		{all + " && Method(`PURGE`)", "web", "zip", false},
		{pattern, "web", "secure", false},
		{all, "web", "secure", false},
		{all, "web", "both", false},
		{all, "web", "unknown@file", false},
	} {
		t.Run(fmt.Sprint(tc), func(t *testing.T) {
			w := newTwoStacks(t)
			w.want(w.deploy(w.root, "bank_proxy", label("traefik.http.middlewares.zip.compress", "true"),
				label("traefik.http.middlewares.secure.redirectscheme.scheme", "https"),
				label("traefik.http.middlewares.both.chain.middlewares", "zip,secure")), "")
			w.want(w.deploy(w.root, "bank_app", router("app", "rule", tc.rule),
				router("app", "entrypoints", tc.entryPoint), router("app", "middlewares", tc.middleware)), "")

			err := w.deploy(w.anna, "shop_web", router("x", "rule", "Host(`pay.bank.test`)"),
				router("x", "entrypoints", tc.entryPoint), router("x", "priority", "100"))
			w.want(err, map[bool]string{true: "which another stack serves"}[tc.isKept])
		})
	}
}

func TestAServicesLoginIsFencedAndRecorded(t *testing.T) {
	const image = "r.test/acme/agent:1"
	admins, _ := authconfig.Encode(registry.AuthConfig{Username: "bot", Password: "one"})
	annas, _ := authconfig.Encode(registry.AuthConfig{Username: "anna", Password: "two"})
	empty, _ := authconfig.Encode(registry.AuthConfig{})

	for _, opts := range []control.UpdateOptions{
		{EncodedAuth: empty, IfChanged: true}, {EncodedAuth: annas, IfChanged: true}, {EncodedAuth: annas},
	} {
		for setting, isInside := range map[string]bool{bindMount: false, scaledTo(1): true} {
			w := newTwoStacks(t)
			s := w.specWith("shop_agent", setting, withImage(image))
			w.want(errorOf(w.CreateService(w.root, s, control.UpdateOptions{EncodedAuth: admins})), "")

			old := w.storedService("shop_agent")
			w.want(errorOf(w.UpdateService(w.anna, old.ID, old.Version.Index, s, opts)), "")

			login, _ := w.store.Snapshot().EncodedLogins(old.ID, image)
			entries, _ := w.Activity(w.anna, cluster.AuditQuery{Who: "anna"})
			isRecorded := len(entries) == 1 && entries[0].Detail == "registry login"
			if (login != admins) != isInside || isRecorded != isInside {
				t.Errorf("%s with %+v: changed %v and recorded %v, want %v",
					setting, opts, login != admins, isRecorded, isInside)
			}
		}
	}
}

// Each task carries a copy of its spec, of which a stack may have 156 MiB.
func TestAStacksTasksAreLimitedInAnyOrder(t *testing.T) {
	large := onContainer(label("note", strings.Repeat("x", 1_000_000)))
	step := onContainer(label(cluster.LabelPreStart, `[{"command":["x"]}]`))

	for name, grow := range map[string]func(*twoStacks) error{
		"a larger spec": func(w *twoStacks) error {
			w.want(w.deploy(w.anna, "shop_b", scaledTo(150)), "")
			return w.deploy(w.anna, "shop_b", scaledTo(150), large)
		},
		"canaries": func(w *twoStacks) error {
			return w.deploy(w.anna, "shop_b", large, label(cluster.LabelCanary, "9"))
		},
		"global": func(w *twoStacks) error {
			return w.deploy(w.anna, "shop_b", large, `"Mode":{"Replicated":null,"Global":{}}`)
		},
		"the template in force": func(w *twoStacks) error {
			w.want(w.deploy(w.anna, "shop_b", large), "")
			return w.deploy(w.anna, "shop_b", scaledTo(150), step)
		},
		"one-off commands": func(w *twoStacks) error {
			w.want(errorOf(w.StartCommand(w.anna, "shop_a", shoalapi.Command{})), "")
			return errorOf(w.StartCommand(w.anna, "shop_a", shoalapi.Command{}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newPolicySwarm(t)
			w.want(w.deploy(w.anna, "shop_a", scaledTo(162), large), "")
			if err := grow(w); err == nil || !strings.Contains(err.Error(), "156 MiB") {
				t.Errorf("got %v, want the stack's limit", err)
			}
		})
	}
}
