package management

import (
	"errors"

	"qdrouter/broker"
	"qdrouter/config"
	"qdrouter/internal/base/safetext"
	"qdrouter/internal/problem"
)

// The broker refuses whatever would drop messages, unless its caller consents (MG 9.3). This file
// reads that consent from requests, and words the refusals and the commands that they suggest.

// howToConsent ends the refusal of a request that would drop messages. The console recognises such
// a refusal by it.
const howToConsent = ". To accept that loss, repeat the request with ifEmpty=no"

// consents reports whether the parsed arguments of an operation allow it to drop messages.
func consents(args map[string]any) bool { return args["ifEmpty"] == false }

// takeConsent removes the argument ifEmpty from the attributes of an UPDATE, and reports whether it
// allows the update to drop messages.
func takeConsent(attrs map[string]any) (bool, error) {
	args, err := config.TypeByName("queue").ParseArguments(opDelete, map[string]any{"ifEmpty": attrs["ifEmpty"]})
	if err != nil {
		return false, badRequest("%s", oneLine(err))
	}
	delete(attrs, "ifEmpty")
	return consents(args), nil
}

// brokerRefusal returns the answer to a request that a broker has refused.
func brokerRefusal(err error) *statusError {
	if _, isLoss := errors.AsType[*broker.LossError](err); isLoss {
		return badRequest("%s%s", problem.Capitalize(oneLine(err)), howToConsent)
	}
	return badRequest("%s", oneLine(err))
}

// suggest returns the qdmanage command for an operation on one of this router's entities.
func (a *Agent) suggest(operation, typeName, identity string) safetext.Command {
	return safetext.NewCommand("qdmanage", operation, "--type", typeName).Option("--identity", identity).
		At(a.routerID, a.startupConfig.Router().Str("mode") == "edge")
}
