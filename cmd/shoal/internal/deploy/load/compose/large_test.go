package compose

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
)

// repeatLines returns format once for each number below n.
func repeatLines(format string, n int) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, format+"\n", i)
	}
	return text.String()
}

const environmentHead = "services:\n  a:\n    image: x\n    environment:\n"

func TestALargeMappingMeansTheSame(t *testing.T) {
	file := "x-base: &base {V0: merged, BASE: 1.10}\n" + environmentHead + "      <<: *base\n" +
		repeatLines("      V%d: own", maxMappingNodes)

	stack, err := Load("s", Options{Files: writeFiles(t, nil, file+"      EMPTY:\n")}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	env := stack.Services[0].TaskTemplate.ContainerSpec.Env
	if len(env) != maxMappingNodes+2 || !slices.Equal(env[:3], []string{"BASE=1.10", "EMPTY", "V0=own"}) {
		t.Errorf("got %v, want BASE=1.10, EMPTY, and all others with their own values", env)
	}

	for line, want := range map[string]string{
		"V0: again": `:207: error: mapping key "V0" already defined at line 7`,
		"A: ${B:?}": ":207: error: variable B is required",
	} {
		_, err := Load("s", Options{Files: writeFiles(t, nil, file+"      "+line)}, io.Discard)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}

func TestNestingHasALimit(t *testing.T) {
	for depth, isRefused := range map[int]bool{maxNesting: false, maxNesting + 1: true, 20_000: true} {
		value := strings.Repeat("${A:-", depth) + "x" + strings.Repeat("}", depth)
		for _, keys := range []string{"user: '" + value + "'", "env_file: a.env"} {
			files := writeFiles(t, map[string]string{"a.env": "B=" + value}, "services: {a: {image: x, "+keys+"}}")
			_, err := Load("s", Options{Files: files}, io.Discard)
			if (err != nil) != isRefused || strings.Contains(fmt.Sprint(err), "20 levels deep") != isRefused {
				t.Errorf("%.8s with %d levels: got %v, want a refusal: %t", keys, depth, err, isRefused)
			}
		}
	}
}

func TestReadingEndsWithItsContext(t *testing.T) {
	endless, writer := io.Pipe()
	defer writer.Close()

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := Load("s", Options{Files: []string{"-"}, Stdin: endless, Context: ctx}, io.Discard)
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
}

func BenchmarkManyVariables(b *testing.B) {
	const count = 50_000
	for name, line := range map[string]string{
		"mapping":  "      V%d: value",
		"list":     "      - V%d=value",
		"defaults": "      V%[1]d: ${V%[1]d:-value}",
		"unset":    "      V%[1]d: ${V%[1]d}",
	} {
		file := environmentHead + repeatLines(line, count)
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				opts := Options{Files: []string{"-"}, Stdin: strings.NewReader(file), IsComposeMode: true}
				if _, err := Load("s", opts, io.Discard); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
