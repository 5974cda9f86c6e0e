// Package recipes writes and reads messages in PostgreSQL with GORM or pgx.
package recipes

// Message is a row of the table messages. A deleted message keeps its row, so that devices learn of the deletion.
type Message struct {
	Inbox   string `json:"-" gorm:"primaryKey"`
	ID      string `json:"id" gorm:"primaryKey"`
	Seq     int64  `json:"seq,string"`
	Body    string `json:"body"`
	Deleted bool   `json:"deleted"`
}
