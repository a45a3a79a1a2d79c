package console

import (
	"context"
	"net/http"
	"strings"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/roles"
)

// changeVariables changes a stack's stored variables and deploys them, as `shoal env` does.
func changeVariables(ctx context.Context, c *call) (string, error) {
	edit := shoalapi.VariableEdit{
		VariableChange: c.input.Variables,
		Import:         []byte(c.input.Data),
		OnlyStores:     c.input.OnlyStores,
	}
	if len(edit.Names()) == 0 && len(edit.Import) == 0 {
		return "", invalidArgument("give at least one variable for stack %s", c.target.name)
	}

	// Each run would generate other values, so that no plan could be confirmed. The page generates them instead.
	if len(edit.Generate) > 0 {
		return "", invalidArgument("give a value for variable %s", edit.Generate[0])
	}
	return "Saved the variables of " + c.target.name, c.editStack(ctx, shoalapi.StackEdit{Variables: &edit})
}

// storeEnvFile stores the variables of an env file for the target, without deploying them.
func (c *call) storeEnvFile(ctx context.Context, content string) error {
	if strings.TrimSpace(content) == "" {
		return nil
	}

	edit := shoalapi.VariableEdit{Import: []byte(content), OnlyStores: true}
	return c.editStack(ctx, shoalapi.StackEdit{Variables: &edit})
}

// fetchValues returns the view "values/STACK". The stack's own view has only the names of its variables.
func (s *Server) fetchValues(ctx context.Context, r view.Reader, stack string) (*shoalapi.Variables, error) {
	if err := checkSeesValues(r, stack); err != nil {
		return nil, err
	}
	return s.engine().fetchValues(ctx, stack)
}

func (c engineClient) fetchValues(ctx context.Context, stack string) (*shoalapi.Variables, error) {
	out := &shoalapi.Variables{}
	return out, c.do(ctx, http.MethodGet, shoalapi.PathStackVariables.For(stack)+"?values=1", nil, out)
}

// checkSeesValues returns an error unless stack is a valid name, and the reader may see that stack's values.
func checkSeesValues(r view.Reader, stack string) error {
	if _, err := namedTarget(stack); err != nil {
		return err
	}
	return r.Person.Check(roles.SeeValues, stack)
}
