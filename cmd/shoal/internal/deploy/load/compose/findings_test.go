package compose

import (
	"io"
	"strings"
	"testing"
)

func TestOneWarningForEachKind(t *testing.T) {
	var out strings.Builder
	loadText(t, `services:
  a: {image: x, pull_policy: never, volumes: ["./a:/a:z", "./b:/b:ro,Z"]}
  b: {image: x, pull_policy: never}
  c: {build: ., pull_policy: never}
  d: {image: x, pull_policy: missing}
`, Options{}, &out)

	if got := out.String(); strings.Count(got, "warning:") != 1 || !strings.Contains(got, "(also in b)") {
		t.Errorf("got %s, want one warning, for a and b", got)
	}
}

func TestADisabledHealthCheckMayHaveATest(t *testing.T) {
	s := loadText(t, "services: {a: {image: x, healthcheck: {test: x, disable: true}}}", Options{}, io.Discard)
	if got := s.Services[0].TaskTemplate.ContainerSpec.Healthcheck.Test; got[0] != "NONE" {
		t.Errorf("got the test %q, want NONE", got)
	}
}
