package console

import (
	"net/http"

	"qdrouter/config"
	"qdrouter/internal/base/safetext"
)

// A formType describes an entity type, from which the page builds its tables and forms.
type formType struct {
	Name        string     `json:"name"`
	LongName    string     `json:"longName"`
	Description string     `json:"description"`
	Operations  []string   `json:"operations"`
	Attributes  []formItem `json:"attributes"`
}

type formItem struct {
	Name        string   `json:"name"`
	Type        string   `json:"type"`
	Enum        []string `json:"enum,omitempty"`
	Default     any      `json:"default,omitempty"`
	Required    bool     `json:"required,omitempty"`
	Create      bool     `json:"create,omitempty"`
	Update      bool     `json:"update,omitempty"`
	Secret      bool     `json:"secret,omitempty"`
	URL         bool     `json:"url,omitempty"` // the value is a URL, whose password and query are secrets
	Description string   `json:"description"`
}

// getSchema serves the entity types that can be created or updated at run time.
func (c *Console) getSchema(w http.ResponseWriter, _ *http.Request, _ *session) {
	list := []formType{}
	for _, t := range config.Types() {
		if t.Kind != config.KindConfiguration || (!t.Allows("CREATE") && !t.Allows("UPDATE")) || t.Deprecated {
			continue
		}
		f := formType{Name: t.ShortName(), LongName: t.LongName, Description: t.Description, Operations: t.Operations}
		for _, a := range t.AllAttributes() {
			if a.Deprecated || a.Name == "type" || a.Name == "identity" {
				continue
			}
			f.Attributes = append(f.Attributes, formItem{
				Name: a.Name, Type: string(a.Type), Enum: a.Enum, Default: a.Default, Required: a.Required, Create: a.Create, Update: a.Update, Secret: a.Hidden,
				URL: safetext.IsURLName(a.Name), Description: a.Description,
			})
		}
		list = append(list, f)
	}
	writeJSON(w, list)
}
