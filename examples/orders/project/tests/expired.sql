SET CLOCK '2027-01-04 10:00';
APPEND TO 'order-1' TYPE 'OrderPlaced' DATA '{"pay_by": "2027-01-04T11:00:00Z"}';
APPEND TO 'order-2' TYPE 'OrderPlaced' DATA '{"pay_by": "2027-01-04T11:00:00Z"}';

SET CLOCK '2027-01-04 10:59';
APPEND TO 'order-2' TYPE 'OrderPaid';
EXPECT unpaid EMPTY;

SET CLOCK '2027-01-04 11:00';
EXPECT (SELECT stream FROM unpaid) VALUES ('order-1');
