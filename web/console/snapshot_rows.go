package console

// The rows of a network snapshot. Rates are in messages per second.
type (
	routerRow struct {
		ID          string  `json:"id"`
		Mode        string  `json:"mode"`
		Version     string  `json:"version"`
		Error       string  `json:"error,omitempty"`
		Age         int64   `json:"age"` // seconds since the last successful poll
		Uptime      int64   `json:"uptime"`
		Connections int64   `json:"connections"`
		Links       int64   `json:"links"`
		Addresses   int64   `json:"addresses"`
		Memory      int64   `json:"memory,omitempty"`
		Stuck       int64   `json:"stuck"`
		Blocked     int64   `json:"blocked"`
		RateIn      float64 `json:"rateIn"`
		RateOut     float64 `json:"rateOut"`
	}
	hopRow struct {
		From     string  `json:"from"`
		To       string  `json:"to"`
		Rate     float64 `json:"rate"`
		Back     float64 `json:"back"`
		Spare    bool    `json:"spare,omitempty"` // a standby connection of an edge router
		Cost     int64   `json:"cost"`
		Waiting  int64   `json:"waiting"`
		Capacity int64   `json:"capacity"`
	}
	clientRow struct {
		ID        string  `json:"id"`
		Router    string  `json:"router"`
		Container string  `json:"container"`
		Host      string  `json:"host"`
		User      string  `json:"user"`
		Role      string  `json:"role"`
		Security  string  `json:"security,omitempty"`
		Product   string  `json:"product,omitempty"`
		Uptime    int64   `json:"uptime"`
		Idle      *int64  `json:"idle,omitempty"`
		Unsettled int64   `json:"unsettled"`
		Stuck     int64   `json:"stuck"`
		RateIn    float64 `json:"rateIn"`
		RateOut   float64 `json:"rateOut"`

		isConsole bool // the connection belongs to a console
	}
	linkRow struct {
		ID         string  `json:"id"`
		Router     string  `json:"router"`
		Connection string  `json:"connection"`
		Address    string  `json:"address"`
		Direction  string  `json:"direction"`
		Client     string  `json:"client"`
		Rate       float64 `json:"rate"`
		Credit     int64   `json:"credit"`
		Unsettled  int64   `json:"unsettled"`
		Count      int64   `json:"count"`
		Why        string  `json:"why,omitempty"`
	}
	blockedReason struct {
		Code   string `json:"code"`
		Text   string `json:"text"`
		Client string `json:"client,omitempty"`
	}
	addressRow struct {
		Name         string         `json:"name"`
		Distribution string         `json:"distribution"`
		Senders      int64          `json:"senders"`
		Receivers    int64          `json:"receivers"`
		RateIn       float64        `json:"rateIn"`
		RateOut      float64        `json:"rateOut"`
		Unsettled    int64          `json:"unsettled"`
		Total        int64          `json:"total"`
		Why          *blockedReason `json:"why,omitempty"`
		At           []*addressAt   `json:"at"`
	}
	addressAt struct {
		Router    string  `json:"router"`
		Senders   int64   `json:"senders"`
		Receivers int64   `json:"receivers"`
		In        int64   `json:"in"`
		Out       int64   `json:"out"`
		Transit   float64 `json:"transit,omitempty"` // messages per second

		distribution    string
		rateIn, rateOut float64
		stored          float64 // the part of rateOut at phase 0
		queued          bool    // the address has a phase behind a waypoint
		unsettled       int64
		why             *blockedReason
	}
	queueRow struct {
		Name         string `json:"name"`
		Router       string `json:"router"`
		Messages     int64  `json:"messages"`
		Octets       int64  `json:"octets"`
		Producers    int64  `json:"producers"`
		Consumers    int64  `json:"consumers"`
		FlowStopped  bool   `json:"flowStopped"`
		Enqueued     int64  `json:"enqueued"`
		Dequeued     int64  `json:"dequeued"`
		DeadLettered int64  `json:"deadLettered"`
		Oldest       int64  `json:"oldest"`
	}
	failureRow struct {
		Time      string `json:"time"`
		Router    string `json:"router"`
		Count     int64  `json:"count"`
		What      string `json:"what"`
		Reason    string `json:"reason"`
		Where     string `json:"where,omitempty"`
		Host      string `json:"host,omitempty"`
		Container string `json:"container,omitempty"`
		User      string `json:"user,omitempty"`
		Address   string `json:"address,omitempty"`
	}
	network struct {
		Time           float64       `json:"time"`  // seconds since 1970
		Rated          bool          `json:"rated"` // every responding router has been polled twice, so rates are available
		Self           string        `json:"self"`
		Routers        []routerRow   `json:"routers"`
		Hops           []hopRow      `json:"hops"`
		Clients        []*clientRow  `json:"clients"`
		ClientsLeftOut int           `json:"clientsLeftOut"`
		Addresses      []*addressRow `json:"addresses"`
		Queues         []queueRow    `json:"queues"`
		Failures       []failureRow  `json:"failures"`
	}
)
