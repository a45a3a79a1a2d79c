package cluster

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/swarm"
)

// The container labels that hold a service's hooks, each as a JSON list of [Hook]. As container labels they are part
// of the task template.
const (
	// LabelPreStart lists the pre-start hooks, which run once, in order and each as a side task, before the service's
	// tasks get a new template; see [HookWait].
	LabelPreStart = "shoal.pre-start"
	// LabelPostStart lists the commands that run in each task's container before the task counts as running.
	LabelPostStart = "shoal.post-start"
	// LabelPreStop lists the commands that run in each task's container before it gets its stop signal.
	LabelPreStop = "shoal.pre-stop"
)

// HookLabels lists the labels that hold hooks.
var HookLabels = []string{LabelPreStart, LabelPostStart, LabelPreStop}

// maxHooks is how many hooks one label may list.
const maxHooks = 32

// Hook is a command that runs at a point in a service's life. Its JSON keys are those of Compose. What it leaves
// unset is the service's.
type Hook struct {
	// Command is run without a shell. A pre-start hook passes it to its image's entrypoint, and needs none if it has an
	// Image.
	Command []string `json:"command,omitempty"`
	// Image is only for pre-start hooks.
	Image      string `json:"image,omitempty"`
	User       string `json:"user,omitempty"`
	WorkingDir string `json:"working_dir,omitempty"`
	// Environment holds NAME=VALUE, which is added to the service's.
	Environment []string `json:"environment,omitempty"`
	// Privileged needs [LabelAllowPrivileged], like [LabelPrivileged].
	Privileged bool `json:"privileged,omitempty"`
}

// String returns the hook's command, or else its image, on one short line.
func (h Hook) String() string {
	const longest = 40
	words := strings.Fields(AlertText(strings.Join(h.Command, " ")))
	if len(words) == 0 {
		image, _, _ := strings.Cut(h.Image, "@")
		return image
	}

	line := []rune(strings.Join(words, " "))
	if len(line) > longest {
		return string(line[:longest-1]) + "…"
	}
	return string(line)
}

// FormatHooks returns the value of a label that lists the hooks.
func FormatHooks(hooks []Hook) string {
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false) // shell commands are full of & and >
	_ = encoder.Encode(hooks)    // strings and booleans cannot fail
	return strings.TrimSpace(out.String())
}

// ParseHooks parses one of [HookLabels] in a service's container labels. It returns nil if the label is unset or
// empty. Errors are InvalidArgument.
func ParseHooks(labels map[string]string, label string) ([]Hook, error) {
	if labels[label] == "" {
		return nil, nil
	}

	hooks, err := decodeHooks(labels[label])
	if err != nil {
		return nil, invalidArgument(`invalid label %s: %v: it takes a list such as [{"command":["./migrate","up"]}], `+
			"with the keys command, image, user, working_dir, environment and privileged", label, err)
	}
	if len(hooks) > maxHooks {
		return nil, invalidArgument("invalid label %s: it lists %d hooks, and may list %d", label, len(hooks), maxHooks)
	}

	for i, h := range hooks {
		if err := h.Check(label); err != nil {
			return nil, invalidArgument("invalid label %s: hook %d: %v", label, i+1, err)
		}
	}

	return hooks, nil
}

func decodeHooks(text string) (hooks []Hook, err error) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	err = decoder.Decode(&hooks)

	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		// The path begins with the hook's index in the list.
		field := strings.TrimLeft(wrong.Field, "0123456789.")
		if field == "" {
			return nil, fmt.Errorf("unexpected %s", wrong.Value)
		}
		return nil, fmt.Errorf("unexpected %s in %s", wrong.Value, field)
	}
	if err != nil {
		return nil, errors.New(strings.TrimPrefix(err.Error(), "json: "))
	}

	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("text follows the list")
	}
	return hooks, nil
}

// Check returns what is wrong with the hook as an entry of the label, or nil.
func (h Hook) Check(label string) error {
	hasNUL := func(s string) bool { return strings.ContainsRune(s, 0) }
	switch {
	case h.Image != "" && label != LabelPreStart:
		return errors.New("it runs in the task's container, and takes no image")
	case len(h.Command) == 0 && h.Image == "", len(h.Command) > 0 && h.Command[0] == "":
		return errors.New("it has no command")
	case h.WorkingDir != "" && !path.IsAbs(h.WorkingDir):
		return fmt.Errorf("the working directory %q is not an absolute path", h.WorkingDir)
	case slices.ContainsFunc(slices.Concat(h.Command, h.Environment, []string{h.User, h.WorkingDir}), hasNUL):
		return errors.New("it contains a NUL character")
	}

	for _, variable := range h.Environment {
		if name, _, ok := strings.Cut(variable, "="); !ok || name == "" {
			return fmt.Errorf("the variable %q is not NAME=VALUE", variable)
		}
	}

	if _, err := reference.ParseNormalizedNamed(h.Image); h.Image != "" && err != nil {
		return fmt.Errorf("%q is not a valid repository/tag", h.Image)
	}
	return nil
}

// HooksOf returns the hooks that a template lists in the label. An invalid label, which package control rejects,
// yields nil.
func HooksOf(template *swarm.TaskSpec, label string) []Hook {
	if template.ContainerSpec == nil {
		return nil
	}

	hooks, err := ParseHooks(template.ContainerSpec.Labels, label)
	if err != nil {
		return nil
	}
	return hooks
}

// FindPrivilegedHook returns the label in which a template lists a privileged hook, or "".
func FindPrivilegedHook(template *swarm.TaskSpec) string {
	for _, label := range HookLabels {
		if slices.ContainsFunc(HooksOf(template, label), func(h Hook) bool { return h.Privileged }) {
			return label
		}
	}
	return ""
}

// HookImages returns the images that a template's pre-start hooks name. They are in use like its own.
func HookImages(template *swarm.TaskSpec) (images []string) {
	for _, step := range HooksOf(template, LabelPreStart) {
		if step.Image != "" {
			images = append(images, step.Image)
		}
	}
	return images
}

func validateHooks(s *swarm.ServiceSpec) error {
	if s.TaskTemplate.ContainerSpec == nil {
		return nil
	}

	for _, label := range HookLabels {
		if _, err := ParseHooks(s.TaskTemplate.ContainerSpec.Labels, label); err != nil {
			return err
		}
	}
	return nil
}
