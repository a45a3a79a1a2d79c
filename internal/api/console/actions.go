package console

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/roles"
)

const (
	maxInputSize  = 4 << 20
	actionTimeout = 5 * time.Minute
)

// action is something that a user can do on a page.
type action struct {
	// needs must be allowed in the target's stack. Package control also checks each write.
	needs roles.Action
	// find resolves the input's target.
	find func(view.Reader, *wire.Input) (target, error)
	// apply makes the change and returns a message about it.
	apply   func(context.Context, *call) (string, error)
	preview previewMode
}

type previewMode int

const (
	// previewed actions run on a copy of the records first, and apply only what the user has confirmed.
	previewed previewMode = iota
	// direct actions have a form that says all there is to say. Their preview only checks the user's role.
	direct
	// planned actions get their preview from the route that they call. In a dry run, apply only sets the call's plan.
	planned
)

func allActions() map[string]action {
	return map[string]action{
		"scale":    {roles.Operate, findService, scaleService, previewed},
		"run":      {roles.Operate, findService, runJob, previewed},
		"image":    {roles.Deploy, findService, changeImage, previewed},
		"rollback": {roles.Deploy, findService, rollBackService, previewed},
		"promote":  {roles.Deploy, findService, promoteCanaries, direct},

		"deploy":         {roles.Deploy, findStack, deployStack, previewed},
		"rollback-stack": {roles.Deploy, findStack, rollBackStack, previewed},
		"protect-stack":  {roles.Deploy, findStack, protectStack, direct},
		"rotate-secret":  {roles.Operate, findSecret, rotateSecret, previewed},
		"rotate-config":  {roles.Operate, findConfig, rotateConfig, previewed},

		"start":         {roles.Operate, findStackService, operate(cluster.OperationStart), planned},
		"stop":          {roles.Operate, findStackService, operate(cluster.OperationStop), planned},
		"restart":       {roles.Operate, findService, restartService, planned},
		"remove":        {roles.Operate, findStackService, operate(cluster.OperationRemove), planned},
		"start-stack":   {roles.Operate, findStack, operate(cluster.OperationStart), planned},
		"stop-stack":    {roles.Operate, findStack, operate(cluster.OperationStop), planned},
		"restart-stack": {roles.Operate, findStack, operate(cluster.OperationRestart), planned},
		"remove-stack":  {roles.Operate, findStack, operate(cluster.OperationRemove), planned},

		"remove-secret":    {roles.Operate, findSecret, removeSecret, previewed},
		"remove-variables": {roles.Deploy, findStack, removeVariables, previewed},
		"end-restriction":  {roles.Administer, findStack, endRestriction, previewed},

		"unlock":      {roles.Deploy, findLockHolder, unlockAddress, direct},
		"undo-unlock": {roles.Deploy, findLockHolder, undoUnlock, direct},

		"begin-maintenance": {roles.Operate, findStack, beginMaintenance, direct},
		"end-maintenance":   {roles.Operate, findStack, endMaintenance, direct},

		"change-variables":    {roles.Deploy, findStack, changeVariables, previewed},
		"create-from-git":     {roles.Deploy, findStack, withSafePolicy(createFromGit), direct},
		"change-git-settings": {roles.Deploy, findStack, changeGitSettings, direct},
		"disconnect-git":      {roles.Deploy, findStack, disconnectGit, direct},
		"sync-stack":          {roles.Deploy, findStack, syncStack, direct},

		"back-up-volume": {roles.Administer, findVolume, backUpVolume, direct},
		"restore-volume": {roles.Administer, findVolume, restoreVolume, direct},
		"remove-aside":   {roles.Administer, findVolume, removeSetAside, direct},

		"rollback-with-data": {roles.Deploy, findStack, rollBackWithData, planned},
		"restore-stack":      {roles.Administer, findStack, restoreFromBackups, planned},

		"drain":    {roles.Administer, findNode, drainNode, previewed},
		"activate": {roles.Administer, findNode, activateNode, previewed},
		"label":    {roles.Administer, findNode, labelNode, previewed},

		"invite": {roles.Administer, findAccount, withSafePolicy(invite(shoalapi.PathTeamCreate)), direct},
		"reset":  {roles.Administer, findAccount, invite(shoalapi.PathTeamReset), direct},
		"grant":  {roles.Administer, findAccount, withSafePolicy(grantRoles), direct},
		"logout": {roles.Administer, findAccount, editAccount(shoalapi.PathTeamLogout, "is signed out."), direct},

		"reset-factor":    {roles.Administer, findAccount, resetSecondFactor, direct},
		"require-factor":  {roles.Administer, findAccount, setSecondFactorPolicy(true), direct},
		"optional-factor": {roles.Administer, findAccount, setSecondFactorPolicy(false), direct},

		"remove-account": {roles.Administer, findAccount, editAccount(shoalapi.PathTeamRemove, "is removed."), direct},
		"remove-token":   {roles.Administer, findToken, removeToken, direct},

		"silence":         {roles.Operate, findSilencedStack, addSilence, direct},
		"unsilence":       {roles.Operate, findSilence, removeAlertSetting("silence", shoalapi.PathSilence), direct},
		"add-rule":        {roles.Administer, findRuleName, addRule, direct},
		"update-rule":     {roles.Administer, findRuleName, updateRule, direct},
		"remove-rule":     {roles.Administer, findName, removeAlertSetting("rule", shoalapi.PathRule), direct},
		"add-receiver":    {roles.Administer, findReceiverName, addReceiver, direct},
		"test-receiver":   {roles.Administer, findName, testReceiver, direct},
		"remove-receiver": {roles.Administer, findName, removeAlertSetting("receiver", shoalapi.PathReceiver), direct},
	}
}

// target is the object of an action. Its id is safe in a path.
type target struct {
	id, name, stack string
	isService       bool
}

// call is one run of an action, on the swarm or on a copy.
type call struct {
	server *Server
	action action
	input  wire.Input
	target target

	api      engineClient
	base     *view.Swarm // the state that the run starts from
	isDryRun bool
	warnings []string
	findings []shoalapi.PlanFinding

	stored     shoalapi.ChildReport // what the stack's stored files tell
	revocation shoalapi.Revocation
	policies   []string
	plan       *wire.Preview // of a planned action
}

func (s *Server) servePreview(w http.ResponseWriter, r *http.Request) error {
	return s.serveCall(w, r, func(ctx context.Context, c *call) (any, error) {
		switch c.action.preview {
		case direct:
			return wire.Preview{}, nil
		case planned:
			c.isDryRun = true
			_, err := c.action.apply(ctx, c)
			return c.plan, err
		}
		return c.rehearse(ctx)
	})
}

func (s *Server) serveAction(w http.ResponseWriter, r *http.Request) error {
	return s.serveCall(w, r, func(ctx context.Context, c *call) (any, error) {
		if c.action.preview == previewed {
			if err := c.confirm(ctx); err != nil {
				return nil, err
			}
		}

		// Closing the tab must not leave a stack half deployed.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), actionTimeout)
		defer cancel()

		message, err := c.action.apply(ctx, c)
		if err != nil {
			return nil, err
		}

		// A read waits until this manager has the change, so the page that follows shows it.
		_ = c.api.do(ctx, http.MethodGet, shoalapi.PathLevel, nil, nil)
		return wire.Outcome{Message: message, Policies: c.policies, Revocation: c.revocation}, nil
	})
}

// callHandler returns the response to a call.
type callHandler func(context.Context, *call) (any, error)

func (s *Server) serveCall(w http.ResponseWriter, r *http.Request, run callHandler) error {
	c, err := s.newCall(r)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(r.Context(), actionTimeout)
	defer cancel()

	who := identityOf(personOf(ctx))
	if !s.slots.acquire(ctx, who) {
		return errdefs.ErrUnavailable.WithMessage("this manager is busy with other actions: try again")
	}

	result, err := func() (any, error) {
		defer s.slots.release(who)
		return run(ctx, c)
	}()
	if err != nil {
		return err
	}
	return writeJSON(w, r, result)
}

// newCall reads a request for an action, and checks that its person may take it.
func (s *Server) newCall(r *http.Request) (c *call, err error) {
	name := r.PathValue("action")
	c = &call{server: s, action: s.actions[name], api: s.engine()}
	if c.action.apply == nil {
		return nil, errdefs.ErrNotFound.WithMessage(fmt.Sprintf("there is no action %q: reload the page", name))
	}

	in := json.NewDecoder(io.LimitReader(r.Body, maxInputSize))
	in.DisallowUnknownFields()
	if err := in.Decode(&c.input); err != nil {
		return nil, invalidArgument("the input of %s is malformed, or above %d MiB: %s", name, maxInputSize>>20, err)
	}

	c.base, err = s.cfg.Observe()
	if err != nil {
		return nil, err
	}

	reader := s.newReader(r.Context(), c.base)
	c.target, err = c.action.find(reader, &c.input)
	if err != nil {
		return nil, err
	}
	return c, reader.Person.Check(c.action.needs, c.target.stack)
}

// findName accepts any well-formed name, and leaves the rest to the Engine API.
func findName(_ view.Reader, in *wire.Input) (target, error) { return namedTarget(in.Target) }

func namedTarget(name string) (target, error) {
	const alphanumeric = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
	name = strings.TrimSpace(name)
	if strings.IndexAny(name, alphanumeric) != 0 || strings.Trim(name, alphanumeric+"_.-") != "" {
		return target{}, invalidArgument(
			`invalid name %q: use letters, digits and, after the first character, "_", "." and "-"`, name)
	}
	return target{id: name, name: name}, nil
}
