package console

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// createFromGit stores the variables of a new stack, and then starts its Git deployment.
func createFromGit(ctx context.Context, c *call) (string, error) {
	stack := c.target.name
	if err := c.checkNameIsFree(); err != nil {
		return "", err
	}

	// A person is watching, so the swarm can ask instead of trusting the first host key or using empty values.
	spec := c.input.Git
	spec.ConfirmHostKey, spec.RequireVariables = true, true
	setup, err := c.prepareGit(spec)
	if err != nil {
		return "", err
	}

	if err := c.storeEnvFile(ctx, c.input.Data); err != nil {
		return "", err
	}
	return "Created " + stack, c.applyGit(ctx, setup)
}

// changeGitSettings replaces the options of a stack's Git deployment.
func changeGitSettings(ctx context.Context, c *call) (string, error) {
	old, ok := store.Get[*cluster.Follow](c.base.Records, c.target.name)
	if !ok {
		return "", invalidArgument("stack %s is not deployed from Git: reload the page", c.target.name)
	}

	// A token must not be sent to another server than the one that it was entered for.
	spec := c.input.Git
	if !isSameGitServer(old.Spec.URL, spec.URL) {
		spec.Secret, spec.ReportSecret, spec.HostKey = "", "", ""
	}

	setup, err := c.prepareGit(spec)
	if err != nil {
		return "", err
	}
	if err := c.applyGit(ctx, setup); err != nil {
		return "", err
	}

	isStillUsed := func(name string) bool { return slices.Contains(setup.spec.Secrets(), name) }
	if err := c.removeTokens(ctx, slices.DeleteFunc(old.Spec.Secrets(), isStillUsed)); err != nil {
		return "", fmt.Errorf("the settings are saved, but the previous token could not be removed: %w", err)
	}
	return "Saved the Git settings of " + c.target.name, nil
}

func isSameGitServer(oldURL, newURL string) bool {
	a, errOld := cluster.ParseGitURL(oldURL)
	b, errNew := cluster.ParseGitURL(newURL)
	return errOld == nil && errNew == nil && a.IsSSH == b.IsSSH && a.Server() == b.Server()
}

// gitSetup holds the valid options of a Git deployment, and the new secrets that they name.
type gitSetup struct {
	spec   cluster.FollowSpec
	tokens map[string]string // by the name of the secret
}

// tokenSecretPrefix returns how the names of the secrets begin that the console creates for a stack's Git tokens.
func tokenSecretPrefix(stack string) string { return fmt.Sprintf("%.44s_git-token-", stack) }

// prepareGit adds the input's tokens to spec and validates the result. It changes nothing in the swarm.
func (c *call) prepareGit(spec cluster.FollowSpec) (gitSetup, error) {
	tokens := map[string]string{}
	addToken := func(token string) string {
		name := tokenSecretPrefix(c.target.name) + strings.ToLower(rand.Text()[:6])
		tokens[name] = token
		return name
	}

	if c.input.GitToken != "" {
		spec.Secret = addToken(c.input.GitToken)
	}
	if c.input.ReportToken != "" {
		spec.ReportSecret = addToken(c.input.ReportToken)
	}
	if spec.Report != "" && spec.ReportSecret == "" {
		return gitSetup{}, invalidArgument("enter an API token for commit statuses, or turn them off")
	}

	checked := spec
	if checked.Secret == "" {
		checked.Secret = "deploy-key" // for an SSH URL, the swarm will create one
	}
	return gitSetup{spec, tokens}, checked.Normalize(c.target.name)
}

// applyGit creates the secrets and sets the Git deployment up. After a failure, it removes the secrets again.
func (c *call) applyGit(ctx context.Context, setup gitSetup) error {
	var created []string
	for name, token := range setup.tokens {
		secret := swarm.SecretSpec{Data: []byte(token)}
		secret.Name, secret.Labels = name, map[string]string{cluster.LabelStack: c.target.name}
		if err := c.api.do(ctx, http.MethodPost, "/secrets/create", secret, nil); err != nil {
			return errors.Join(err, c.removeTokens(ctx, created))
		}
		created = append(created, name)
	}

	request := shoalapi.FollowRequest{FollowSpec: setup.spec, SafePolicy: c.input.SafePolicy}
	if err := c.api.do(ctx, http.MethodPost, shoalapi.PathFollow.For(c.target.name), request, nil); err != nil {
		return errors.Join(err, c.removeTokens(ctx, created))
	}
	return nil
}

// removeTokens removes those of the secrets that the console has created.
func (c *call) removeTokens(ctx context.Context, secrets []string) error {
	for _, name := range secrets {
		if !strings.HasPrefix(name, tokenSecretPrefix(c.target.name)) {
			continue
		}
		if err := c.api.do(ctx, http.MethodDelete, "/secrets/"+name, nil, nil); err != nil {
			return err
		}
	}
	return nil
}

func syncStack(ctx context.Context, c *call) (string, error) {
	options := shoalapi.FollowSync{Allow: c.input.Allow, Commit: c.input.Commit}
	err := c.api.do(ctx, http.MethodPost, shoalapi.PathFollowSync.For(c.target.name), options, nil)
	return "Syncing " + c.target.name, err
}

func disconnectGit(ctx context.Context, c *call) (string, error) {
	err := c.api.do(ctx, http.MethodDelete, shoalapi.PathFollow.For(c.target.name), nil, nil)
	return c.target.name + " is no longer deployed from Git", err
}

// fetchDeployKey returns the view "deploy-key/STACK". The key is empty unless the swarm has created it.
func (s *Server) fetchDeployKey(ctx context.Context, r view.Reader, stack string) (*shoalapi.DeployKey, error) {
	if err := checkSeesValues(r, stack); err != nil {
		return nil, err
	}

	var f shoalapi.Following
	err := s.engine().do(ctx, http.MethodGet, shoalapi.PathFollow.For(stack), nil, &f)
	return &shoalapi.DeployKey{Secret: f.Spec.Secret, PublicKey: f.DeployKey}, err
}

// fetchBuildLog returns the view "build-log/STACK/ATTEMPT/OFFSET".
func (s *Server) fetchBuildLog(ctx context.Context, r view.Reader, ref string) (*shoalapi.FollowLog, error) {
	stack, position, _ := strings.Cut(ref, "/")
	if err := checkSeesValues(r, stack); err != nil {
		return nil, err
	}

	attempt, offset, _ := strings.Cut(position, "/")
	query := url.Values{"attempt": {attempt}, "offset": {offset}}
	out := &shoalapi.FollowLog{}
	return out, s.engine().do(ctx, http.MethodGet, shoalapi.PathFollowLog.For(stack)+"?"+query.Encode(), nil, out)
}
