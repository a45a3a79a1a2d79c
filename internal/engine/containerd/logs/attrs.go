package logs

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"text/template"
	"text/template/parse"
	"time"

	"shoal.dev/shoal/internal/engine/ledger"
)

// lineAttrs returns the attributes that opts add to each line: selected labels and environment variables, and the
// tag.
func lineAttrs(c *ledger.Container, opts map[string]string) (map[string]string, error) {
	attrs := map[string]string{}
	env := map[string]string{}
	for _, kv := range c.Config.Env {
		if k, v, ok := strings.Cut(kv, "="); ok {
			env[k] = v
		}
	}

	for _, source := range []struct {
		opt  string
		from map[string]string
	}{{"labels", c.Config.Labels}, {"env", env}} {
		for k := range strings.SplitSeq(opts[source.opt], ",") {
			if v, ok := source.from[k]; ok && k != "" {
				attrs[k] = v
			}
		}

		pattern := opts[source.opt+"-regex"]
		if pattern == "" {
			continue
		}

		re, err := regexp.Compile(pattern)
		if err != nil {
			return nil, err
		}

		for k, v := range source.from {
			if re.MatchString(k) {
				attrs[k] = v
			}
		}
	}

	if opts["tag"] == "" {
		return attrs, nil
	}

	tag, err := renderTag(c, opts["tag"])
	if err != nil {
		return nil, err
	}

	if tag != "" {
		attrs["tag"] = tag
	}

	return attrs, nil
}

// logSubject is the data of a tag template. Its fields and methods match Docker's.
type logSubject struct {
	Config              map[string]string
	ContainerID         string
	ContainerName       string
	ContainerEntrypoint string
	ContainerArgs       []string
	ContainerImageID    string
	ContainerImageName  string
	ContainerCreated    time.Time
	ContainerEnv        []string
	ContainerLabels     map[string]string
	LogPath             string
	DaemonName          string
}

func (s *logSubject) ID() string { return shortID(s.ContainerID) }

func (s *logSubject) FullID() string { return s.ContainerID }

func (s *logSubject) Name() string { return s.ContainerName }

func (s *logSubject) ImageID() string { return shortID(s.ContainerImageID) }

func (s *logSubject) ImageFullID() string { return s.ContainerImageID }

func (s *logSubject) ImageName() string { return s.ContainerImageName }

func (s *logSubject) Hostname() (string, error) { return os.Hostname() }

func (s *logSubject) Command() string {
	return strings.Join(append([]string{s.ContainerEntrypoint}, s.ContainerArgs...), " ")
}

func shortID(id string) string {
	id = strings.TrimPrefix(id, "sha256:")
	return id[:min(len(id), 12)]
}

// renderTag executes a tag template. Templates are user input and must finish quickly, so loops and recursion are
// rejected.
func renderTag(c *ledger.Container, text string) (string, error) {
	t, err := template.New("log-tag").Funcs(template.FuncMap{
		"json":     func(v any) (string, error) { b, err := json.Marshal(v); return string(b), err },
		"split":    strings.Split,
		"join":     strings.Join,
		"lower":    strings.ToLower,
		"upper":    strings.ToUpper,
		"truncate": func(s string, n int) string { return s[:max(0, min(len(s), n))] },
		"pad": func(s string, before, after int) (string, error) {
			if s == "" || before < 0 || after < 0 || before+after > maxTagSize {
				return s, nil
			}

			return strings.Repeat(" ", before) + s + strings.Repeat(" ", after), nil
		},
	}).Parse(text)
	if err != nil {
		return "", err
	}

	for _, part := range t.Templates() {
		if part.Tree != nil && canLoop(part.Root) {
			return "", fmt.Errorf("template: log-tag: range, template and block are not supported in a tag")
		}
	}

	argv := c.Argv()
	s := &logSubject{
		Config:             c.HostConfig.LogConfig.Config,
		ContainerID:        c.ID,
		ContainerName:      c.Name,
		ContainerImageID:   c.ImageID,
		ContainerImageName: c.Config.Image,
		ContainerCreated:   c.Created,
		ContainerEnv:       c.Config.Env,
		ContainerLabels:    c.Config.Labels,
		LogPath:            c.LogPath(),
		DaemonName:         "docker",
	}
	if len(argv) > 0 {
		s.ContainerEntrypoint = argv[0]
		s.ContainerArgs = argv[1:]
	}

	var out tagBuffer
	if err := t.Execute(&out, s); err != nil {
		return "", err
	}

	return string(out), nil
}

// canLoop reports whether a template contains a range or a template call.
func canLoop(n parse.Node) bool {
	switch n := n.(type) {
	case *parse.ListNode:
		return n != nil && slices.ContainsFunc(n.Nodes, canLoop)
	case *parse.IfNode:
		return canLoop(n.List) || canLoop(n.ElseList)
	case *parse.WithNode:
		return canLoop(n.List) || canLoop(n.ElseList)
	case *parse.RangeNode, *parse.TemplateNode:
		return true
	}

	return false
}

// maxTagSize limits a tag, in bytes, because every log line repeats it.
const maxTagSize = 4096

// tagBuffer is a writer that fails beyond maxTagSize bytes.
type tagBuffer []byte

func (b *tagBuffer) Write(p []byte) (int, error) {
	if len(*b)+len(p) > maxTagSize {
		return 0, fmt.Errorf("the tag is longer than %d bytes", maxTagSize)
	}
	*b = append(*b, p...)
	return len(p), nil
}
