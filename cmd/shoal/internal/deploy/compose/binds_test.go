package compose

import (
	"io"
	"strings"
	"testing"
)

func TestRelativeBindsOfABundle(t *testing.T) {
	opts := (&Bundle{Files: []File{{Name: "c.yaml", Text: `services:
  web:
    image: a
    volumes:
      - /srv:/srv
      - ./conf/../html/:/www:ro
      - {type: bind, source: data, target: /data, bind: {create_host_path: false}}
      - {type: bind, source: ./logs, target: /logs, bind: {create_host_path: true}}
`}}}).Options()

	if _, err := Load("s", opts, io.Discard); err == nil {
		t.Error("the reading swarm took a relative bind without a folder")
	}

	var warnings strings.Builder
	opts.Behavior = ReadingCompose.Behavior()
	stack, err := Load("s", opts, &warnings)
	if err != nil || warnings.Len() > 0 {
		t.Fatalf("got %v and the warnings %q, want neither", err, &warnings)
	}

	binds := stack.Binds()
	if len(binds) != 3 || !binds[1].MustExist || binds[2].MustExist {
		t.Fatalf("got %+v, want three, of which the second must exist", binds)
	}
	if b := binds[0]; b.Source != "html" || !b.ReadOnly || b.Position.String() != "c.yaml:6" {
		t.Errorf("got %+v, want html, read-only, at c.yaml:6", b)
	}
}
