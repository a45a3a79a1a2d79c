package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/reach"
)

func TestPortsHaveTheirOwnAddresses(t *testing.T) {
	publishing, err := PortPublishingOf(map[string]string{
		labelSticky:                        "true",
		LabelPublishAddress:                "10.0.0.0/8",
		LabelPublishAddress + ".53/UDP":    "192.0.2.1",
		LabelPublishAddress + ".53/tcp":    "192.0.2.2",
		LabelPublishAddress + ".8000-8010": "127.0.0.1, ::1",
	})
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		port swarm.PortConfig
		want string
	}{
		{swarm.PortConfig{PublishedPort: 53, Protocol: "udp"}, "[192.0.2.1/32]"},
		{swarm.PortConfig{PublishedPort: 53}, "[192.0.2.2/32]"},
		{swarm.PortConfig{PublishedPort: 53, Protocol: "sctp"}, "[10.0.0.0/8]"},
		{swarm.PortConfig{PublishedPort: 7999}, "[10.0.0.0/8]"},
		{swarm.PortConfig{PublishedPort: 8000}, "[127.0.0.1/32 ::1/128]"},
		{swarm.PortConfig{PublishedPort: 8010, Protocol: "udp"}, "[127.0.0.1/32 ::1/128]"},
		{swarm.PortConfig{PublishedPort: 8011}, "[10.0.0.0/8]"},
		{swarm.PortConfig{TargetPort: 8000}, "[10.0.0.0/8]"},
	} {
		if got, _ := publishing.For(c.port); fmt.Sprint(got.At) != c.want || !got.Sticky {
			t.Errorf("%+v: got %v, want %s and sticky", c.port, got, c.want)
		}
	}
}

func TestInvalidPortLabelsAreRefused(t *testing.T) {
	var tooMany []string
	for port := range maxPortLabels + 1 {
		tooMany = append(tooMany, fmt.Sprintf("%d=::1", port+1))
	}

	for labels, want := range map[string]string{
		"=::1":                     "must end in published ports",
		"web=::1":                  "must end in published ports",
		"0=::1":                    "must end in published ports",
		"65536=::1":                "must end in published ports",
		"9-8=::1":                  "must end in published ports",
		"80/http=::1":              "must end in published ports",
		"80=eth0":                  `of label shoal.publish.address.80: "eth0" is not a node address`,
		"80/tcp=::1 70-80=::1":     "shoal.publish.address.70-80 and shoal.publish.address.80/tcp name the same port",
		strings.Join(tooMany, " "): "101 labels shoal.publish.address.PORT are more than the limit of 100",
	} {
		spec := swarm.ServiceSpec{Annotations: swarm.Annotations{Labels: map[string]string{}}}
		for label := range strings.FieldsSeq(labels) {
			ports, value, _ := strings.Cut(label, "=")
			spec.Labels[LabelPublishAddress+"."+ports] = value
		}

		if err := validatePublishing(&spec); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.30s: got %v, want %s", labels, err, want)
		}
	}
}

func FuzzParsePortRange(f *testing.F) {
	f.Add("80")
	f.Add("8000-8010/UDP")
	f.Fuzz(func(t *testing.T, text string) {
		r, ok := reach.ParsePortRange(text)
		if !ok {
			return
		}

		if again, _ := reach.ParsePortRange(r.String()); again != r {
			t.Errorf("%q gives %v, and its label %v", text, r, again)
		}
	})
}
