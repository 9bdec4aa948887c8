SET CLOCK '2027-01-04 10:00';
APPEND TO 'order-1' TYPE 'OrderPlaced' DATA '{"at": "2027-01-04T10:00:00Z"}';
APPEND TO 'order-2' TYPE 'OrderPlaced' DATA '{"at": "2027-01-04T10:00:00Z"}';

SET CLOCK '2027-01-04 10:59';
APPEND TO 'order-2' TYPE 'OrderPaid' DATA '{"at": "2027-01-04T10:59:00Z"}';

SET CLOCK '2027-01-04 11:01';
APPEND TO 'order-3' TYPE 'OrderPlaced' DATA '{"at": "2027-01-04T11:01:00Z"}';
EXPECT (SELECT stream FROM unpaid) VALUES ('order-1');
