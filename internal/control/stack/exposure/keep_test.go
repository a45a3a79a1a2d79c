package exposure

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

// specOfWords builds a spec from words such as 8080:80 and label=value.
func specOfWords(words string) *swarm.ServiceSpec {
	spec := &swarm.ServiceSpec{EndpointSpec: &swarm.EndpointSpec{}}
	spec.Labels = map[string]string{}
	for word := range strings.FieldsSeq(words) {
		port := swarm.PortConfig{Protocol: "tcp"}
		if _, err := fmt.Sscanf(word, "%d:%d", &port.PublishedPort, &port.TargetPort); err == nil {
			spec.EndpointSpec.Ports = append(spec.EndpointSpec.Ports, port)
			continue
		}

		key, value, _ := strings.Cut(word, "=")
		spec.Labels[key] = value
	}
	return spec
}

func TestAutomaticRollbackOpensNothing(t *testing.T) {
	const (
		office   = " shoal.publish.from=192.0.2.0/24"
		desk     = " shoal.publish.from=192.0.2.7"
		loopback = " shoal.publish.address.81=127.0.0.1"
		site     = "traefik.http.routers.r.rule=Host(`a.test`) traefik.http.services.s.loadbalancer.server.port="
		uses     = " traefik.http.routers.r.middlewares="
		defines  = " traefik.http.middlewares.m.ipallowlist.sourcerange="
		allows   = uses + "m" + defines
		chain    = " traefik.http.middlewares.c.chain.middlewares="
		zip      = " traefik.http.middlewares.z.compress=true"
		ann      = "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="
		bob      = ",bob:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="
		staff    = " traefik.http.middlewares.Staff.basicauth.users="
	)

	for _, c := range []struct{ name, back, current, want string }{
		{"no restriction", "80:80", "81:81", "80:80"},
		{"a new allowlist", "80:80", "80:81" + office, "80:80" + office},
		{"a narrower allowlist", "80:80" + office, "80:80" + desk, "80:80" + desk},
		{"a wider allowlist", "80:80" + desk, "80:80" + office, "80:80" + desk},
		{"a removed allowlist", "80:80" + desk, "80:80", "80:80" + desk},
		{"a new bind address", "81:80", "81:80" + loopback, "81:80" + loopback},
		{"a port that moved to loopback", "80:80", "81:80" + loopback, "81:80" + loopback},
		{"another target, and a closed port", "80:82 90:90", "80:83" + office, "80:82" + office},
		{"a further, private port", "80:80", "80:80 81:81" + loopback, "80:80"},
		{"new egress", "", "shoal.egress=public", "shoal.egress=public"},
		{"wider egress", "shoal.egress=none", "shoal.egress=public", "shoal.egress=none"},
		{"a route's new allowlist", site + "80", site + "81" + allows + "10.0.0.1", site + "80" + allows + "10.0.0.1"},
		{"its changed value", site + "80" + allows + "::1", site + "80" + allows + "::2", site + "80" + allows + "::2"},
		{"its removal", site + "80" + allows + "::1", site + "80", site + "80" + allows + "::1"},
		{"a login from elsewhere", "shoal.http=a.test", site + "80" + uses + "sso", site + "80" + uses + "sso"},
		{"a narrower list for other services", defines + "::1,::2" + zip, defines + "::1", defines + "::1" + zip},
		{"a wider one", defines + "::1", defines + "::1,::2", defines + "::1"},
		{"a new one", zip, zip + defines + "::1", zip + defines + "::1"},
		{"their removed user", site + "80" + staff + ann + bob, site + "81" + staff + ann, site + "80" + staff + ann},
		{"their longer chain", chain + "m" + defines + "::1", chain + "m,z,staff" + defines + "::1" + zip + staff + ann,
			chain + "m,z,staff" + defines + "::1" + zip + staff + ann},
		{"a new route with its own list", "", site + "80" + allows + "::1", ""},
		{"compression", site + "80", site + "80" + uses + "m traefik.http.middlewares.m.compress=true", site + "80"},
	} {
		got, want := specOfWords(c.back), specOfWords(c.want)
		if isWider := FindWidened(specOfWords(c.current), got) != 0; isWider != (c.want != c.back) {
			t.Errorf("%s: got wider = %t, want the opposite", c.name, isWider)
		}

		kept := KeepRestrictions(got, specOfWords(c.current))
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v %v, want %s", c.name, got.EndpointSpec.Ports, got.Labels, c.want)
		}
		if hasChanged := c.want != c.back; hasChanged != (len(kept) > 0) {
			t.Errorf("%s: got the names %q, want some only if the spec has changed", c.name, kept)
		}
	}
}

func TestAutomaticRollbackWidensNoMovedMiddleware(t *testing.T) {
	const (
		office = " traefik.http.middlewares.office.ipallowlist.sourcerange="
		lab    = " traefik.http.middlewares.lab.ipallowlist.sourcerange=::9"
	)

	for _, c := range []struct{ name, back, own, other, want string }{
		{"moved and narrowed", office + "::1,::2", "", office + "::1" + lab, office + "::1"},
		{"moved and widened", office + "::1", "", office + "::1,::2", office + "::1"},
		{"each has its own", office + "::1", office + "::1", office + "::2", office + "::1"},
	} {
		got, want := specOfWords(c.back), specOfWords(c.want)
		current := map[string]swarm.ServiceSpec{got.Name: *specOfWords(c.own), "other": *specOfWords(c.other)}

		kept := KeepStackClosed(got, current)
		if !reflect.DeepEqual(got, want) || (len(kept) > 0) != (c.want != c.back) {
			t.Errorf("%s: got %v and the names %q, want %s", c.name, got.Labels, kept, c.want)
		}
	}
}

func TestPortClosedByHandLosesItsAllowlist(t *testing.T) {
	const both = "80:80 81:81 shoal.publish.from.80=private shoal.publish.from.81=private"
	got, want := specOfWords(both), specOfWords("80:80 shoal.publish.from.80=private")

	KeepClosed(got, specOfWords(both), want)
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v %v, want only port 80 and its allowlist", got.EndpointSpec.Ports, got.Labels)
	}
}
