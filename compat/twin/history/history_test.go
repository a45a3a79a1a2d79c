package history

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// parse returns the history of steps with semicolons between them.
func parse(text string) (h History) {
	for step := range strings.SplitSeq(text, ";") {
		h = append(h, strings.Fields(step))
	}
	return h
}

func TestImpossibleSteps(t *testing.T) {
	for text, want := range map[string]string{
		"jump":                                   `step 1, "jump": there is no such step`,
		"up":                                     "the project has no service",
		"service web; up db":                     `"db" is no valid SERVICE`,
		"service web; cd blog; up web":           `"web" is no valid SERVICE`,
		"service web; write web":                 "it takes the arguments",
		"service web; service web":               "that service exists",
		"service web colour":                     `there is no option "colour"`,
		"service web restart=often":              `the option restart has the value "often"`,
		"service web needs=db; up":               "not defined before it",
		"service web; mount web a:/etc":          "is not below /app",
		"service web; mount web /../../a:/app/a": "leads out of",
		"service web; mount web ../../a:/app/a":  "leads out of",
		"service web; write web ../../etc/a":     "is no valid NAME",
		"service web; up; sicken web":            "no health check",
		"service web; swarm":                     "must be the first step",
		"service web; lose 2":                    "only the mode swarm",
		"swarm; service web; restart":            "only the mode compose",
		"swarm; lose 2":                          `"2" is no valid NODE`,
		"edit ../../etc/passwd":                  "is no valid PATH",
		"edit /etc/passwd":                       "is no valid PATH",
		"remove ..":                              "is no valid PATH",
		"rename $(reboot)":                       "is no valid NAME",
		"clone":                                  "nothing is committed",

		"swarm; nodes 3; service db; mount db data:/app/a; up": "depend on where Docker places it",
	} {
		if _, err := parse(text).Replay(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", text, err, want)
		}
	}
}

func TestComposeFile(t *testing.T) {
	state, err := parse("service db health restart=no; service web needs=db port=loopback; " +
		"mount web ./old:/app/a; mount web ./data:/app/a:ro; mount web /srv:/app/b; mount web common:/app/c").Replay()
	if err != nil {
		t.Fatal(err)
	}

	files, err := state.Files("always")
	if err != nil {
		t.Fatal(err)
	}

	got := strings.Join(strings.Fields(string(files[ComposeFile])), " ")
	for _, want := range []string{
		`restart: "no"`,
		"web: depends_on: db: condition: service_healthy",
		"ports: - 127.0.0.1:8002:8000 restart: always",
		"volumes: - ./data:/app/a:ro - ${HOST_FOLDERS}/srv:/app/b - common:/app/c volumes: common: name: common",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got %s\nwant it to have %s", got, want)
		}
	}
}

func TestSeedsRepeatAndDrawEverything(t *testing.T) {
	drawn := map[string]bool{}
	for seed := range uint64(2000) {
		h := Draw(seed) // which panics at an impossible step
		if again := Draw(seed); again.String() != h.String() {
			t.Fatalf("seed %d draws\n%sand then\n%s", seed, h, again)
		}

		for _, step := range h {
			for _, word := range step {
				option, _, _ := strings.Cut(word, "=")
				drawn[word], drawn[option] = true, true
			}
		}
	}

	words := slices.Collect(maps.Keys(verbs))
	for option, values := range optionValues {
		words = append(words, option)
		for _, value := range values {
			words = append(words, strings.TrimSuffix(option+"="+value, "="))
		}
	}
	for _, word := range words {
		if !drawn[word] {
			t.Errorf("no seed draws %q", word)
		}
	}
}

func TestShrink(t *testing.T) {
	long := parse("nodes 3; service db health; mount db data:/app/a; " +
		"service web port needs=db restart=always worker; " +
		"mount web ./data:/app/a; edit data/a; commit; up; write web a; crash db; down; clone; up; restart")

	// The fault needs a write to the folder of a service that restarts, and later a clone.
	asked := map[string]bool{}
	fails := func(h History) bool {
		state, err := h.Replay()
		if err != nil || asked[h.String()] {
			t.Fatalf("Shrink asks again, or about an impossible history (%v):\n%s", err, h)
		}

		asked[h.String()] = true
		web, write := state.FindService("web"), state.FindLast("write")
		hasSetup := web != nil && web.Has("restart") && len(web.Mounts) > 0
		return hasSetup && 0 < write && write < state.FindLast("clone")
	}

	want := parse("service web restart=always; mount web ./data:/app/a; commit; write web a; clone")
	if diff := cmp.Diff(want, Shrink(long, fails)); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}
