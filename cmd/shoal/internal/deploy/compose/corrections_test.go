package compose

import (
	"fmt"
	"io"
	"strings"
	"testing"
)

func TestCorrectionsWaitForOlderStacks(t *testing.T) {
	for _, c := range []struct {
		keys, effect string
		isCorrected  func(*Stack, error) bool
	}{
		{"", "a would not be restarted after an exit with 0", func(s *Stack, _ error) bool {
			return s.Services[0].TaskTemplate.RestartPolicy != nil
		}},
		{"restart: always, network_mode: none", "a would reach no network", func(s *Stack, _ error) bool {
			return len(s.Networks) == 1 && s.Networks["s_a-none"].Internal
		}},
		{"restart: always, network_mode: 'service:vpn'", "a would run only inside", func(_ *Stack, err error) bool {
			return err != nil
		}},
	} {
		files := writeProject(t, "-- 1.yaml --\nservices: {a: {image: x, "+c.keys+"}}\n")
		for _, isOlder := range []bool{false, true} {
			s, err := Load("s", Options{Files: files, Behavior: behaviorOf(ReadingCompose, isOlder)}, io.Discard)
			if c.isCorrected(s, err) == isOlder {
				t.Errorf("%q: got %+v and the error %v; want it corrected: %t", c.keys, s, err, !isOlder)
			}
			if got := s.PostponedCorrections(); strings.Contains(fmt.Sprint(got), c.effect) != isOlder {
				t.Errorf("%q: got the effects %q; want %q: %t", c.keys, got, c.effect, isOlder)
			}
		}
	}
}
