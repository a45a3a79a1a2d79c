package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

func (s *Server) buildAlerts(ctx context.Context, r view.Reader) *wire.Alerts {
	out := r.Alerts()
	if !r.Person.May(roles.Administer, "") {
		return out
	}

	err := cmp.Or(
		s.engine().do(ctx, http.MethodGet, shoalapi.PathRules, nil, &out.Rules),
		s.engine().do(ctx, http.MethodGet, shoalapi.PathReceivers, nil, &out.Receivers),
	)
	if err != nil {
		out.Warnings = append(out.Warnings, "cannot list rules and receivers: "+err.Error())
	}
	return out
}

func findSilencedStack(_ view.Reader, in *wire.Input) (target, error) {
	return target{stack: in.Silence.Stack}, nil
}

func findSilence(r view.Reader, in *wire.Input) (target, error) {
	s, ok := store.Get[*cluster.Silence](r.Records, in.Target)
	if !ok {
		return target{}, errdefs.ErrNotFound.WithMessage("silence " + in.Target + " not found")
	}
	return target{id: s.ID, name: s.ID, stack: s.Spec.Stack}, nil
}

func findRuleName(_ view.Reader, in *wire.Input) (target, error) { return namedTarget(in.Rule.Name) }

func findReceiverName(_ view.Reader, in *wire.Input) (target, error) {
	return namedTarget(in.Receiver.Name)
}

func addSilence(ctx context.Context, c *call) (string, error) {
	return "Silenced", c.api.do(ctx, http.MethodPost, shoalapi.PathSilences, c.input.Silence, nil)
}

func addRule(ctx context.Context, c *call) (string, error) {
	return "Added rule " + c.target.name, c.api.do(ctx, http.MethodPost, shoalapi.PathRules, c.input.Rule, nil)
}

func updateRule(ctx context.Context, c *call) (string, error) {
	err := c.api.do(ctx, http.MethodPost, shoalapi.PathRuleUpdate.For(c.target.id), c.input.Rule, nil)
	return "Saved rule " + c.target.name, err
}

// removeAlertSetting returns the action that removes a "silence", a "rule" or a "receiver".
func removeAlertSetting(kind string, pattern shoalapi.Pattern) func(context.Context, *call) (string, error) {
	return func(ctx context.Context, c *call) (string, error) {
		return "Removed the " + kind, c.api.do(ctx, http.MethodDelete, pattern.For(c.target.id), nil, nil)
	}
}

// addReceiver stores the input's Data, if any, as the secret with the receiver's URL or password.
func addReceiver(ctx context.Context, c *call) (string, error) {
	spec := c.input.Receiver
	message := "Added receiver " + c.target.name
	if c.input.Data == "" {
		return message, c.api.do(ctx, http.MethodPost, shoalapi.PathReceivers, spec, nil)
	}

	// The suffix avoids the secret that an earlier receiver of this name has left.
	secret := swarm.SecretSpec{Data: []byte(c.input.Data)}
	secret.Name = fmt.Sprintf("receiver-%.40s-%.6s", c.target.name, strings.ToLower(rand.Text()))
	if spec.Type == cluster.ReceiverMail {
		spec.PasswordSecret = secret.Name
	} else {
		spec.URLSecret = secret.Name
	}

	if err := c.api.do(ctx, http.MethodPost, "/secrets/create", secret, nil); err != nil {
		return "", err
	}
	if err := c.api.do(ctx, http.MethodPost, shoalapi.PathReceivers, spec, nil); err != nil {
		if strings.Contains(err.Error(), secret.Name) && spec.Type != cluster.ReceiverMail { // the user named no secret
			err = invalidArgument("receiver %s needs one http:// or https:// URL, without quotes", c.target.name)
		}
		return "", errors.Join(err, c.api.do(ctx, http.MethodDelete, "/secrets/"+secret.Name, nil, nil))
	}
	return message, nil
}

func testReceiver(ctx context.Context, c *call) (string, error) {
	var test cluster.ReceiverTest
	if err := c.api.do(ctx, http.MethodPost, shoalapi.PathReceiverTest.For(c.target.id), nil, &test); err != nil {
		return "", err
	}
	if test.Problem != "" {
		return "", invalidArgument("%s: not sent: %s", c.target.name, test.Problem)
	}
	return fmt.Sprintf("%s: sent, %s after %.1f s", c.target.name, test.Response, test.Took.Seconds()), nil
}
